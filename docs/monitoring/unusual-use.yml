# Prometheus rules for the file of `conclave audit unusual --metrics-file`; see guides/auditors.md.
# The rules expect a run every hour.
# Each runbook_url leads into the installed manual. If you serve the book on the web, replace the part up to book/.
groups:
  - name: conclave-unusual-use
    rules:
      - alert: ConclaveFirstUseOfKey
        expr: conclave_unusual_use_findings{kind="first-use"} > 0
        labels: { severity: warning }
        annotations:
          runbook_url: "file:///usr/share/doc/conclave/book/guides/troubleshooting.html#conclavefirstuseofkey"
          summary: "A principal of {{ $labels.domain }} has used a key for the first time"
          description: "`conclave audit unusual` names the principal. `conclave key who-can KEY` shows the right."
      - alert: ConclaveNewSourceNetwork
        expr: conclave_unusual_use_findings{kind="new-network"} > 0
        labels: { severity: warning }
        annotations:
          runbook_url: "file:///usr/share/doc/conclave/book/guides/troubleshooting.html#conclavenewsourcenetwork"
          summary: "A principal of {{ $labels.domain }} has called from a new network"
          description: "`conclave audit unusual` names the principal. If its owner has not moved, revoke its credentials."
      - alert: ConclaveDecryptionJump
        expr: conclave_unusual_use_findings{kind="decryption-jump"} > 0
        labels: { severity: warning }
        annotations:
          runbook_url: "file:///usr/share/doc/conclave/book/guides/troubleshooting.html#conclavedecryptionjump"
          summary: "A principal of {{ $labels.domain }} decrypts far more than usual"
          description: "`conclave audit unusual` names the principal. `conclave audit usage --principal NAME` shows the keys."
      - alert: ConclaveSignatureJump
        expr: conclave_unusual_use_findings{kind="signature-jump"} > 0
        labels: { severity: warning }
        annotations:
          runbook_url: "file:///usr/share/doc/conclave/book/guides/troubleshooting.html#conclavesignaturejump"
          summary: "A principal of {{ $labels.domain }} signs far more than usual"
          description: "`conclave audit unusual` names the principal. `conclave audit usage --principal NAME` shows the keys."
      - alert: ConclavePolicyAlertInLog
        expr: conclave_unusual_use_findings{kind="alert"} > 0
        labels: { severity: warning }
        annotations:
          runbook_url: "file:///usr/share/doc/conclave/book/guides/troubleshooting.html#conclavepolicyalertinlog"
          summary: "The audit log of {{ $labels.domain }} has an alert of a policy"
          description: "`conclave audit unusual` names the principal, the keys and the statement."
      - alert: ConclaveDenialJump
        expr: conclave_unusual_use_findings{kind="denial-jump"} > 0
        labels: { severity: warning }
        annotations:
          runbook_url: "file:///usr/share/doc/conclave/book/guides/troubleshooting.html#conclavedenialjump"
          summary: "A principal of {{ $labels.domain }} is denied far more often than usual"
          description: "`conclave audit unusual` names the principal. `conclave audit list --outcome denied` shows the requests."
      - alert: ConclaveRepeatJump
        expr: conclave_unusual_use_findings{kind="repeat-jump"} > 0
        labels: { severity: warning }
        annotations:
          runbook_url: "file:///usr/share/doc/conclave/book/guides/troubleshooting.html#conclaverepeatjump"
          summary: "A principal of {{ $labels.domain }} repeats far more requests than usual"
          description: "`conclave audit unusual` names the principal. Without a fault of the network or a node, take each repeat for another use."
      - alert: ConclaveUnusualUseStale
        expr: time() - conclave_unusual_use_last_run_timestamp_seconds > 3 * 3600 or absent(conclave_unusual_use_last_run_timestamp_seconds)
        for: 15m
        labels: { severity: warning }
        annotations:
          runbook_url: "file:///usr/share/doc/conclave/book/guides/troubleshooting.html#conclaveunusualusestale"
          summary: "The search for unusual use has no recent result"
          description: "Check the timer of `conclave audit unusual`, its certificate, and the textfile collector."
      - alert: ConclaveUnusualUseUnjudged
        expr: conclave_unusual_use_unjudged > 0
        for: 10d
        labels: { severity: warning }
        annotations:
          runbook_url: "file:///usr/share/doc/conclave/book/guides/troubleshooting.html#conclaveunusualuseunjudged"
          summary: "The audit log of {{ $labels.domain }} is too short for a comparison"
          description: "Keep at least 37 days of the log on the nodes."
