# Prometheus alert rules for Conclave; see ../guides/monitoring.md.
# Use one scrape job for each cluster, with a name that begins with "conclave".
# Each runbook_url leads into the installed manual. If you serve the book on the web, replace the part up to book/.
groups:
  - name: conclave-availability
    rules:
      - alert: ConclaveNoQuorum
        expr: max by (job) (conclave_quorum_bool) == 0 or max by (job) (up{job=~"conclave.*"}) == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          runbook_url: "file:///usr/share/doc/conclave/book/guides/troubleshooting.html#conclavenoquorum"
          summary: "{{ $labels.job }} has no quorum and serves no request"
          description: "Run `conclave doctor`, which names the next step for each node."
      - alert: ConclaveNodeDown
        expr: up{job=~"conclave.*"} == 0
        for: 2m
        labels: { severity: warning }
        annotations:
          runbook_url: "file:///usr/share/doc/conclave/book/guides/troubleshooting.html#conclavenodedown"
          summary: "{{ $labels.instance }} does not answer"
          description: "Start the node, or repair the network. If all nodes are named, check the scraper's certificate."
      - alert: ConclaveNodeSealed
        expr: conclave_open_bool == 0 unless on (job, instance) conclave_findings{kind="fenced"} > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          runbook_url: "file:///usr/share/doc/conclave/book/guides/troubleshooting.html#conclavenodesealed"
          summary: "{{ $labels.instance }} is sealed"
          description: "Run `conclave doctor`. The node may wait for operator shares, its HSM or KMS, or `conclave recover finish`."
      - alert: ConclaveNodeFenced
        expr: conclave_findings{kind="fenced"} > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          runbook_url: "file:///usr/share/doc/conclave/book/guides/troubleshooting.html#conclavenodefenced"
          summary: "{{ $labels.instance }} is fenced, and takes no part in Raft"
          description: "If a standby was promoted, stop this node for good. Otherwise start and open all voters, or run `conclave standby resume`."
      - alert: ConclaveSecondPromotion
        expr: max by (job) (conclave_findings{kind="second-promotion"}) > 0
        labels: { severity: critical }
        annotations:
          runbook_url: "file:///usr/share/doc/conclave/book/guides/troubleshooting.html#conclavesecondpromotion"
          summary: "Two groups of {{ $labels.job }} serve, because both sites have promoted"
          description: "A key that one group disables still works at the other. Run `conclave doctor`, and give up one group."
      - alert: ConclaveClientsHeld
        expr: max by (job) (conclave_findings{kind="clients-held"}) > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          runbook_url: "file:///usr/share/doc/conclave/book/guides/troubleshooting.html#conclaveclientsheld"
          summary: "{{ $labels.job }} lets only operators through after a recovery"
          description: "Repair the undone changes, and run `conclave recover admit-clients`."
      - alert: ConclaveNodeNotReady
        expr: conclave_ready_bool == 0 unless conclave_open_bool == 0 unless on (job) max by (job) (conclave_quorum_bool) == 0
        for: 10m
        labels: { severity: warning }
        annotations:
          runbook_url: "file:///usr/share/doc/conclave/book/guides/troubleshooting.html#conclavenodenotready"
          summary: "{{ $labels.instance }} serves no clients"
          description: "The node is drained, cut off, out of disk space or in no domain. Run `conclave doctor`."
      - alert: ConclaveNoSpareVoter
        expr: min by (job) (conclave_spare_voters) == 0
        for: 5m
        labels: { severity: warning }
        annotations:
          runbook_url: "file:///usr/share/doc/conclave/book/guides/troubleshooting.html#conclavenosparevoter"
          summary: "{{ $labels.job }} stops if one more node fails"
          description: "Start and unseal the missing nodes before any other maintenance."
      - alert: ConclaveNodeLagging
        # In a quiet cluster, a node that has stopped following lacks only a few entries, but they grow old.
        expr: >-
          max by (job, peer) (conclave_peer_lag_entries) > 10000
          or max by (job, peer) (conclave_peer_lag_entries) and max by (job, peer) (conclave_peer_lag_seconds) > 300
        for: 10m
        labels: { severity: warning }
        annotations:
          runbook_url: "file:///usr/share/doc/conclave/book/guides/troubleshooting.html#conclavenodelagging"
          summary: "{{ $labels.peer }} is {{ $value }} log entries behind"
          description: "Check the node's disk and network."
      - alert: ConclaveStandbyLagging
        # Only a domain with the goal standby has the second metric.
        expr: max by (job, peer) (conclave_peer_lag_seconds) > 1 and on (job) conclave_fenced_seconds
        for: 1m
        labels: { severity: warning }
        annotations:
          runbook_url: "file:///usr/share/doc/conclave/book/guides/troubleshooting.html#conclavestandbylagging"
          summary: "A promotion of {{ $labels.peer }} would lose the writes of {{ $value | humanizeDuration }}"
          description: "Check that the node is open, and check its disk and network."
      - alert: ConclaveLinkBroken
        expr: max by (job, link) (conclave_link_up_bool) == 0
        for: 5m
        labels: { severity: warning }
        annotations:
          runbook_url: "file:///usr/share/doc/conclave/book/guides/troubleshooting.html#conclavelinkbroken"
          summary: "The link from {{ $labels.job }} to {{ $labels.link }} carries no keys"
          description: "Encryption goes on, but rotations of multi-region keys wait. `conclave link status` names the cause."
      - alert: ConclaveLinkBehind
        expr: max by (job, link) (conclave_link_oldest_change_seconds) > 60
        for: 5m
        labels: { severity: warning }
        annotations:
          runbook_url: "file:///usr/share/doc/conclave/book/guides/troubleshooting.html#conclavelinkbehind"
          summary: "A change in {{ $labels.job }} has waited {{ $value | humanizeDuration }} for {{ $labels.link }}"
          description: "`conclave link status` names the key and the cause."
      - alert: ConclaveResidencyViolated
        expr: max by (job, subject) (conclave_affected_keys{kind="residency-violated"}) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          runbook_url: "file:///usr/share/doc/conclave/book/guides/troubleshooting.html#conclaveresidencyviolated"
          summary: "{{ $value }} keys in {{ $labels.job }} violate the residency rule {{ $labels.subject }}"
          description: "`conclave doctor` names the keys; see docs/guides/pin-keys.md."
      - alert: ConclaveKeyCopyFault
        expr: max by (job, kind, subject, key) (conclave_affected_key_bool{kind!="residency-violated"}) > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          runbook_url: "file:///usr/share/doc/conclave/book/guides/troubleshooting.html#conclavekeycopyfault"
          summary: "The key {{ $labels.key }} in {{ $labels.job }} has the fault {{ $labels.kind }}, with the domain {{ $labels.subject }}"
          description: "`conclave doctor` has the next step, and counts all such keys; see docs/guides/lose-a-domain.md."
      - alert: ConclaveFrequentElections
        expr: max by (job) (increase(conclave_replica_term_changes_total[15m])) > 5
        for: 5m
        labels: { severity: warning }
        annotations:
          runbook_url: "file:///usr/share/doc/conclave/book/guides/troubleshooting.html#conclavefrequentelections"
          summary: "{{ $labels.job }} keeps electing leaders"
          description: "Look for slow disks and slow networks on the dashboard."
      - alert: ConclaveRequestsFailing
        expr: sum by (job) (rate(conclave_request_duration_seconds_count{outcome=~"unavailable|unknown|error"}[5m])) / sum by (job) (rate(conclave_request_duration_seconds_count[5m])) > 0.01
        for: 10m
        labels: { severity: warning }
        annotations:
          runbook_url: "file:///usr/share/doc/conclave/book/guides/troubleshooting.html#conclaverequestsfailing"
          summary: "More than 1 % of the requests to {{ $labels.job }} fail"
          description: "Clients retry at other nodes. Run `conclave doctor`, and look at the queues on the dashboard."
      - alert: ConclaveSlowCommits
        expr: histogram_quantile(0.99, rate(conclave_commit_duration_seconds_bucket[5m])) > 0.5
        for: 10m
        labels: { severity: warning }
        annotations:
          runbook_url: "file:///usr/share/doc/conclave/book/guides/troubleshooting.html#conclaveslowcommits"
          summary: "Commits at {{ $labels.instance }} take more than 500 ms"
          description: "Compare fsync times and peer round trips on the dashboard."
      - alert: ConclaveSlowDisk
        expr: histogram_quantile(0.99, rate(conclave_fsync_duration_seconds_bucket[5m])) > 0.1
        for: 10m
        labels: { severity: warning }
        annotations:
          runbook_url: "file:///usr/share/doc/conclave/book/guides/troubleshooting.html#conclaveslowdisk"
          summary: "Durable writes at {{ $labels.instance }} take more than 100 ms"
          description: "Move other work off the disk, or use a faster disk."

  - name: conclave-machines
    rules:
      - alert: ConclaveCalendarDue
        expr: max by (job, account) (conclave_calendar_due_rows unless on (job, instance) conclave_quorum_bool == 0) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          runbook_url: "file:///usr/share/doc/conclave/book/guides/troubleshooting.html#conclavecalendardue"
          summary: "Something of the account {{ $labels.account }} in {{ $labels.job }} ends soon, or has ended"
          description: "Run `conclave doctor` as an operator or an auditor of that account. It names each end with its next step."
      # The second half of these two rules is for nodes of an older version.
      - alert: ConclaveCertificateExpiring
        expr: conclave_certificate_renew_after_seconds < time() or (conclave_certificate_expiry_seconds - time() < 21 * 86400 unless conclave_certificate_renew_after_seconds)
        for: 5m
        labels: { severity: warning }
        annotations:
          runbook_url: "file:///usr/share/doc/conclave/book/guides/troubleshooting.html#conclavecertificateexpiring"
          summary: "The certificate of {{ $labels.instance }} expires soon"
          description: "`conclave doctor` names the next step. The node needs no restart."
      - alert: ConclaveCaExpiring
        expr: conclave_ca_renew_after_seconds < time() or (conclave_ca_expiry_seconds - time() < 21 * 86400 unless conclave_ca_renew_after_seconds)
        for: 5m
        labels: { severity: warning }
        annotations:
          runbook_url: "file:///usr/share/doc/conclave/book/guides/troubleshooting.html#conclavecaexpiring"
          summary: "The CA or an intermediate CA of {{ $labels.instance }} expires soon"
          description: "Replace the CA; see docs/guides/certificates.md."
      - alert: ConclaveClientCertificatesExpiring
        expr: max by (job) (conclave_client_expiring_certificates) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          runbook_url: "file:///usr/share/doc/conclave/book/guides/troubleshooting.html#conclaveclientcertificatesexpiring"
          summary: "Client certificates of {{ $labels.job }} are in use and expire soon"
          description: "`conclave doctor` in their account names each of them, with its next step."
      - alert: ConclaveNameUnresolved
        expr: conclave_findings{kind="name-unresolved"} > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          runbook_url: "file:///usr/share/doc/conclave/book/guides/troubleshooting.html#conclavenameunresolved"
          summary: "{{ $labels.instance }} cannot look up a name in DNS"
          description: "Do not restart the node, which may depend on a kept address. `conclave doctor` shows the name."
      - alert: ConclavePolicyAlert
        expr: time() - conclave_last_alert_timestamp_seconds < 900
        labels: { severity: critical }
        annotations:
          runbook_url: "file:///usr/share/doc/conclave/book/guides/troubleshooting.html#conclavepolicyalert"
          summary: "A policy of the account {{ $labels.account }} has raised an alert at {{ $labels.instance }}"
          description: "`conclave audit list --alerts --since 1h` names the principal, the key and the statement."
      - alert: ConclaveKeyStoreFailing
        expr: conclave_findings{kind="key-store-failing"} > 0
        for: 2m
        labels: { severity: critical }
        annotations:
          runbook_url: "file:///usr/share/doc/conclave/book/guides/troubleshooting.html#conclavekeystorefailing"
          summary: "{{ $labels.instance }} cannot use a key store"
          description: "`conclave status` names the store and the cause. Other keys are not affected."
      - alert: ConclaveKeyStoreObjectUnusable
        expr: conclave_findings{kind="key-store-object-unusable"} > 0
        for: 2m
        labels: { severity: critical }
        annotations:
          runbook_url: "file:///usr/share/doc/conclave/book/guides/troubleshooting.html#conclavekeystoreobjectunusable"
          summary: "The HSM of {{ $labels.instance }} lacks an object that keys need"
          description: "`conclave status` names it. Copy it from another HSM, because the keys are lost with its last copy."
      - alert: ConclaveKeyStoreWeak
        expr: max by (job, kind) (conclave_findings{kind=~"key-store-object-weak|key-store-entangled"}) > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          runbook_url: "file:///usr/share/doc/conclave/book/guides/troubleshooting.html#conclavekeystoreweak"
          summary: "A key store of {{ $labels.job }} protects its keys less than it could"
          description: "`conclave doctor` names the store and the weakness."
      - alert: ConclaveIssuerFetchFailing
        expr: max by (job) (conclave_findings{kind="issuer-fetch-failing"}) > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          runbook_url: "file:///usr/share/doc/conclave/book/guides/troubleshooting.html#conclaveissuerfetchfailing"
          summary: "{{ $labels.job }} cannot fetch the keys of an issuer"
          description: "`conclave doctor` names the issuer, the cause, and the time at which the last keys expire."
      - alert: ConclaveIssuerKeysExpired
        expr: max by (job) (conclave_findings{kind="issuer-keys-expired"}) > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          runbook_url: "file:///usr/share/doc/conclave/book/guides/troubleshooting.html#conclaveissuerkeysexpired"
          summary: "{{ $labels.job }} has no current keys of an issuer, and refuses its logins"
          description: "`conclave doctor` names the issuer and the cause."
      - alert: ConclaveIssuerUnfollowed
        expr: max by (job) (conclave_findings{kind="issuer-unfollowed"}) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          runbook_url: "file:///usr/share/doc/conclave/book/guides/troubleshooting.html#conclaveissuerunfollowed"
          summary: "An operator of {{ $labels.job }} has stopped following an issuer's keys"
          description: "Run `conclave issuer set-keys` with k operators before the last keys expire, or remove the issuer."
      - alert: ConclaveIssuerKeyUnknown
        expr: max by (job) (conclave_findings{kind="issuer-key-unknown"}) > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          runbook_url: "file:///usr/share/doc/conclave/book/guides/troubleshooting.html#conclaveissuerkeyunknown"
          summary: "{{ $labels.job }} refuses tokens with an unknown key of an issuer"
          description: "The issuer may have a new key, or the tokens are forged. `conclave doctor` names the issuer and the key."
      - alert: ConclaveRenewalFailing
        expr: conclave_findings{kind="renewal-failing"} > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          runbook_url: "file:///usr/share/doc/conclave/book/guides/troubleshooting.html#conclaverenewalfailing"
          summary: "{{ $labels.instance }} cannot renew its certificate"
          description: "`conclave doctor` names the cause. Remove it before the certificate ends."
      - alert: ConclaveXksCertificateEnding
        expr: conclave_findings{kind="xks-certificate"} > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          runbook_url: "file:///usr/share/doc/conclave/book/guides/troubleshooting.html#conclavexkscertificateending"
          summary: "The XKS certificate of {{ $labels.instance }} ends soon, or has ended"
          description: "Replace the files of [xks]. Without a valid certificate, AWS cannot use its external keys."
      - alert: ConclaveIssuingCaEnding
        expr: max by (job) (conclave_findings{kind="issuing-ca-ending"}) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          runbook_url: "file:///usr/share/doc/conclave/book/guides/troubleshooting.html#conclaveissuingcaending"
          summary: "The issuing CA of {{ $labels.job }} ends soon, or is retired"
          description: "Enable the next issuing CA; see docs/guides/certificates.md."
      - alert: ConclaveLinkCertificateExpiring
        expr: min by (job, link) (conclave_link_certificate_renew_after_seconds) < time()
        for: 5m
        labels: { severity: warning }
        annotations:
          runbook_url: "file:///usr/share/doc/conclave/book/guides/troubleshooting.html#conclavelinkcertificateexpiring"
          summary: "The certificate for the link from {{ $labels.job }} to {{ $labels.link }} expires soon"
          description: "Get a new certificate from the other domain's CA, and replace the files in links/NAME/ on every node."
      - alert: ConclaveDiskFull
        expr: max by (job, instance) (conclave_findings{kind=~"disk-reserve-released|disk-full"}) > 0
        labels: { severity: critical }
        annotations:
          runbook_url: "file:///usr/share/doc/conclave/book/guides/troubleshooting.html#conclavediskfull"
          summary: "The disk of {{ $labels.instance }} is full"
          description: "Enlarge the disk, or archive the audit log. The cluster refuses ordinary requests once no majority of the voters has space."
      - alert: ConclaveDiskFilling
        expr: conclave_findings{kind="disk-filling"} > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          runbook_url: "file:///usr/share/doc/conclave/book/guides/troubleshooting.html#conclavediskfilling"
          summary: "The audit log will fill the disk of {{ $labels.instance }} within 14 days"
          description: "Enlarge the disk, or archive the audit log. `conclave doctor` shows the days that are left."
      - alert: ConclaveDiskReserveMissing
        expr: conclave_findings{kind="disk-reserve-missing"} > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          runbook_url: "file:///usr/share/doc/conclave/book/guides/troubleshooting.html#conclavediskreservemissing"
          summary: "{{ $labels.instance }} has no disk reserve"
          description: "Free some space now. Without a reserve, only a larger disk helps once this one is full."
      - alert: ConclaveDiskNearlyFull
        expr: conclave_disk_free_bytes / conclave_disk_size_bytes < 0.1 or on (job, instance) conclave_findings{kind="cache-disk-nearly-full"} > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          runbook_url: "file:///usr/share/doc/conclave/book/guides/troubleshooting.html#conclavedisknearlyfull"
          summary: "A disk of {{ $labels.instance }} has less than 10 % free space"
          description: "Enlarge the disk, or free space outside the data directory."
      - alert: ConclaveClockWrong
        expr: abs(conclave_clock_seconds - timestamp(conclave_clock_seconds)) > 10 or conclave_clock_held_seconds > 10
        for: 5m
        labels: { severity: warning }
        annotations:
          runbook_url: "file:///usr/share/doc/conclave/book/guides/troubleshooting.html#conclaveclockwrong"
          summary: "The clock of {{ $labels.instance }} is wrong by {{ $value | humanizeDuration }}"
          description: "Run `conclave doctor`, and repair NTP before you restart the node. If all nodes are named, check the clock of Prometheus first."
      - alert: ConclaveClusterTimeAhead
        expr: quantile by (job) (0.5, conclave_cluster_time_ahead_seconds) > 10
        for: 5m
        labels: { severity: critical }
        annotations:
          runbook_url: "file:///usr/share/doc/conclave/book/guides/troubleshooting.html#conclaveclustertimeahead"
          summary: "The cluster time of {{ $labels.job }} stands still, {{ $value | humanizeDuration }} ahead of the clocks"
          description: "Nothing expires, and access keys may fail. If the clocks are behind, repair NTP. Otherwise keep the backups from before."
      - alert: ConclaveSecretsUnlocked
        expr: conclave_secrets_unlocked_values > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          runbook_url: "file:///usr/share/doc/conclave/book/guides/troubleshooting.html#conclavesecretsunlocked"
          summary: "{{ $labels.instance }} has secrets in memory that is not locked"
          description: "Raise LimitMEMLOCK, and restart the node."
      - alert: ConclaveNodeWouldNotRestart
        expr: conclave_findings{kind=~"tls-files-refused|config-refused"} > 0
        for: 5m
        labels: { severity: critical }
        annotations:
          runbook_url: "file:///usr/share/doc/conclave/book/guides/troubleshooting.html#conclavenodewouldnotrestart"
          summary: "{{ $labels.instance }} would not start again: {{ $labels.kind }}"
          description: "Keep the node running. `conclave server --check` on its machine names the file to correct."
      - alert: ConclaveGoalNotMet
        expr: max by (job, goal) (conclave_survival_goal_met_bool) == 0
        for: 15m
        labels: { severity: warning }
        annotations:
          runbook_url: "file:///usr/share/doc/conclave/book/guides/troubleshooting.html#conclavegoalnotmet"
          summary: "The members do not meet the survival goal {{ $labels.goal }}"
          description: "`conclave domain show` says which voters to add."
      - alert: ConclaveRegionMismatch
        expr: conclave_findings{kind="region-mismatch"} > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          runbook_url: "file:///usr/share/doc/conclave/book/guides/troubleshooting.html#conclaveregionmismatch"
          summary: "The certificate of {{ $labels.instance }} names another region than its member record"
          description: "Run `conclave doctor`; see docs/guides/regions.md."
      - alert: ConclaveSettingIgnored
        expr: conclave_findings{kind=~"setting-ignored|process-limit"} > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          runbook_url: "file:///usr/share/doc/conclave/book/guides/troubleshooting.html#conclavesettingignored"
          summary: "{{ $labels.instance }} has a setting or a process limit that needs a correction"
          description: "`conclave doctor` names the setting."
      - alert: ConclaveNeighbourHanging
        expr: conclave_findings{kind="neighbour-hanging"} > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          runbook_url: "file:///usr/share/doc/conclave/book/guides/troubleshooting.html#conclaveneighbourhanging"
          summary: "{{ $labels.instance }} waits for a file system that hangs"
          description: "`conclave doctor` names the path. Repair its mount before you restart the node."
      - alert: ConclaveLogLinesDropped
        expr: conclave_findings{kind="log-lines-dropped"} > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          runbook_url: "file:///usr/share/doc/conclave/book/guides/troubleshooting.html#conclaveloglinesdropped"
          summary: "{{ $labels.instance }} cannot write its log"
          description: "Repair the reader of the node's standard error, or free the disk of its log file."
      - alert: ConclaveRecordUnreadable
        expr: conclave_findings{kind="record-unreadable"} > 0
        for: 5m
        labels: { severity: critical }
        annotations:
          runbook_url: "file:///usr/share/doc/conclave/book/guides/troubleshooting.html#conclaverecordunreadable"
          summary: "{{ $labels.instance }} cannot read a record"
          description: "Check the disk of its cache, and restart the node."
      - alert: ConclaveRootKeyMissing
        expr: conclave_findings{kind="root-key-missing"} > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          runbook_url: "file:///usr/share/doc/conclave/book/guides/troubleshooting.html#conclaverootkeymissing"
          summary: "{{ $labels.instance }} lacks one of the two root keys of a pending rekey"
          description: "`conclave doctor` says which shares the node needs."
      - alert: ConclaveJobFailing
        expr: conclave_findings{kind=~"task-failed|job-failing"} > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          runbook_url: "file:///usr/share/doc/conclave/book/guides/troubleshooting.html#conclavejobfailing"
          summary: "A background job of {{ $labels.instance }} does not work"
          description: "`conclave doctor` names the job, and the node's log has the reason."
      - alert: ConclavePanic
        expr: increase(conclave_panics_total[30m]) > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          runbook_url: "file:///usr/share/doc/conclave/book/guides/troubleshooting.html#conclavepanic"
          summary: "{{ $labels.instance }} has hit a bug"
          description: "Search the node's log for `panicked`, and report the line."
      - alert: ConclaveFalsePeerProofs
        expr: increase(conclave_peer_false_proofs_total[10m]) > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          runbook_url: "file:///usr/share/doc/conclave/book/guides/troubleshooting.html#conclavefalsepeerproofs"
          summary: "A machine falsely tells {{ $labels.instance }} that it is an open node"
          description: "Stop any removed node. Otherwise a node certificate is stolen; `conclave status` names the serial."

  # All nodes report the same replicated records. These rules skip nodes without a quorum, whose records may be old.
  - name: conclave-restart-readiness
    rules:
      - alert: ConclaveNoWayToReopen
        expr: max by (job) (conclave_restart_way_bool unless on (job, instance) conclave_quorum_bool == 0) == 0
        for: 5m
        labels: { severity: critical }
        annotations:
          runbook_url: "file:///usr/share/doc/conclave/book/guides/troubleshooting.html#conclavenowaytoreopen"
          summary: "{{ $labels.job }} has no proved way to open again after a restart"
          description: "Keep the nodes running. Have all holders run `conclave operator prove`, and repair the seals."
      - alert: ConclaveSingleLossFromLockout
        expr: max by (job, loss) (conclave_restart_single_loss_bool unless on (job, instance) conclave_quorum_bool == 0)
        for: 5m
        labels: { severity: warning }
        annotations:
          runbook_url: "file:///usr/share/doc/conclave/book/guides/troubleshooting.html#conclavesinglelossfromlockout"
          summary: "{{ $labels.job }} could not open again after the loss of {{ $labels.loss }}"
          description: "Prove more operator shares, repair the seals, and make a backup."
      - alert: ConclaveTooFewOperators
        expr: max by (job) (conclave_restart_way_bool{way="operators"} unless on (job, instance) conclave_quorum_bool == 0) == 0 and on (job) max by (job) (conclave_restart_way_bool{way="hsm"} unless on (job, instance) conclave_quorum_bool == 0) == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          runbook_url: "file:///usr/share/doc/conclave/book/guides/troubleshooting.html#conclavetoofewoperators"
          summary: "Only the HSMs can open {{ $labels.job }}, and no backup can be restored"
          description: "Have all holders run `conclave operator prove`."
      - alert: ConclaveShareNotProved
        expr: max by (job, share) (conclave_operator_share_proved_bool unless on (job, instance) conclave_quorum_bool == 0) == 0
        for: 5m
        labels: { severity: warning }
        annotations:
          runbook_url: "file:///usr/share/doc/conclave/book/guides/troubleshooting.html#conclavesharenotproved"
          summary: "Operator share {{ $labels.share }} was not proved in time"
          description: "The holder runs `conclave operator prove`. If the share is lost, run `conclave operator deal`."
      - alert: ConclaveHsmDoesNotUnwrap
        expr: max by (job, node) (conclave_hsm_unwraps_bool unless on (job, instance) conclave_quorum_bool == 0) == 0
        for: 5m
        labels: { severity: critical }
        annotations:
          runbook_url: "file:///usr/share/doc/conclave/book/guides/troubleshooting.html#conclavehsmdoesnotunwrap"
          summary: "The HSM of {{ $labels.node }} has failed or missed its check"
          description: "Keep the node running, read the reason in its log, and repair the HSM."
      - alert: ConclaveShareFileDamaged
        expr: max by (job, node) (conclave_share_file_intact_bool unless on (job, instance) conclave_quorum_bool == 0) == 0
        for: 5m
        labels: { severity: critical }
        annotations:
          runbook_url: "file:///usr/share/doc/conclave/book/guides/troubleshooting.html#conclavesharefiledamaged"
          summary: "The share file of {{ $labels.node }} is missing or changed"
          description: "Keep the node running, and check its disk. `conclave operator rotate-root` writes a new file."
      - alert: ConclaveBackupOld
        expr: max by (job) (conclave_backup_fresh_bool unless on (job, instance) conclave_quorum_bool == 0) == 0
        for: 5m
        labels: { severity: warning }
        annotations:
          runbook_url: "file:///usr/share/doc/conclave/book/guides/troubleshooting.html#conclavebackupold"
          summary: "{{ $labels.job }} has no recent verified backup"
          description: "Run `conclave backup create --to DIR`, and check [backup] in the configuration."
      - alert: ConclaveBackupLacksKey
        expr: max by (job) (conclave_backup_lacks_key_version_bool == 1 and conclave_backup_age_seconds > 3600 unless on (job, instance) conclave_quorum_bool == 0)
        for: 5m
        labels: { severity: warning }
        annotations:
          runbook_url: "file:///usr/share/doc/conclave/book/guides/troubleshooting.html#conclavebackuplackskey"
          summary: "{{ $labels.job }} has a key version that no backup has"
          description: "Run `conclave backup create --to DIR`. If clients create keys all day, make a backup at least hourly."
      - alert: ConclaveBackupJobFailing
        expr: increase(conclave_backup_failures_total[30m]) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          runbook_url: "file:///usr/share/doc/conclave/book/guides/troubleshooting.html#conclavebackupjobfailing"
          summary: "The backup job of {{ $labels.instance }} fails"
          description: "Read the reason in the node's log, and check the destination in [backup]."
      - alert: ConclaveBackupSuperseded
        expr: max by (job) (conclave_findings{kind="backup-superseded"}) > 0
        labels: { severity: critical }
        annotations:
          runbook_url: "file:///usr/share/doc/conclave/book/guides/troubleshooting.html#conclavebackupsuperseded"
          summary: "A restored copy of {{ $labels.job }} writes to the same backup repository"
          description: "A restore would take that copy, and undo the later changes of this cluster. Run `conclave doctor`."
      - alert: ConclaveKeyJournalBehind
        expr: max by (job) (conclave_backup_journal_oldest_waiting_seconds unless on (job, instance) conclave_quorum_bool == 0) > 60
        for: 1m
        labels: { severity: warning }
        annotations:
          runbook_url: "file:///usr/share/doc/conclave/book/guides/troubleshooting.html#conclavekeyjournalbehind"
          summary: "A change of {{ $labels.job }} has waited {{ $value | humanizeDuration }} for the key journal"
          description: "`conclave doctor` names the cause. Under the mode `require`, new keys do not work meanwhile."
      - alert: ConclaveKeyJournalRepositoryDiffers
        expr: conclave_findings{kind="journal-repository-differs"} > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          runbook_url: "file:///usr/share/doc/conclave/book/guides/troubleshooting.html#conclavekeyjournalrepositorydiffers"
          summary: "{{ $labels.instance }} does not share the repository of the key journal"
          description: "Give all nodes the same bucket or shared directory in [backup]."
      - alert: ConclaveErasureDelayed
        expr: max by (job) (conclave_findings{kind="erasure-delayed"}) > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          runbook_url: "file:///usr/share/doc/conclave/book/guides/troubleshooting.html#conclaveerasuredelayed"
          summary: "{{ $labels.job }} cannot erase destroyed keys by their date"
          description: "`conclave doctor` names the member or the file, and the remedy."

  - name: conclave-audit
    rules:
      - alert: ConclaveAuditHistoryPartial
        expr: conclave_audit_missing_entries > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          runbook_url: "file:///usr/share/doc/conclave/book/guides/troubleshooting.html#conclaveaudithistorypartial"
          summary: "{{ $labels.instance }} has yet to fetch older audit entries"
          description: "The node answers no search and makes no backup. Keep the disks of the other nodes. If the number does not fall, `conclave doctor` names the cause."
      - alert: ConclaveAuditArchive
        expr: max by (job, kind) (conclave_findings{kind=~"archive-unreachable|archive-blocked|archive-damaged|archive-expiry-unknown|archive-window-too-large"}) > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          runbook_url: "file:///usr/share/doc/conclave/book/guides/troubleshooting.html#conclaveauditarchive"
          summary: "The audit archive needs attention: {{ $labels.kind }}"
          description: "`conclave doctor` names the cause, and says when the disks will be full."
      - alert: ConclaveAuditShippingFailing
        expr: max by (job, target) (conclave_audit_shipping_failing_seconds) > 300
        for: 1m
        labels: { severity: warning }
        annotations:
          runbook_url: "file:///usr/share/doc/conclave/book/guides/troubleshooting.html#conclaveauditshippingfailing"
          summary: "The audit target {{ $labels.target }} of {{ $labels.job }} gets no events"
          description: "Read the reason in the leader's log. The nodes keep the events until the target is back."
      - alert: ConclaveAuditShippingStalled
        expr: max by (job) (conclave_findings{kind="shipping-stalled"}) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          runbook_url: "file:///usr/share/doc/conclave/book/guides/troubleshooting.html#conclaveauditshippingstalled"
          summary: "An audit target of {{ $labels.job }} acknowledges no events"
          description: "`conclave doctor` names the target and the cause. The nodes keep the events until the target is back."
  - name: conclave-quotas
    rules:
      - alert: ConclaveQuotaNearlyUsed
        expr: max by (job, account, quota) (conclave_quota_used_records / conclave_quota_max_records) >= 0.9
        for: 15m
        labels: { severity: warning }
        annotations:
          runbook_url: "file:///usr/share/doc/conclave/book/guides/troubleshooting.html#conclavequotanearlyused"
          summary: "The account {{ $labels.account }} of {{ $labels.job }} has used nine tenths of its {{ $labels.quota }}"
          description: "At the limit, it can create no more. `conclave doctor` names the account and the next step."
