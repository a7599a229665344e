# What a reader does by hand, for the hints in the guides. Every shell of scripts/docs/newcomer has these functions.

shares=(--share-file=share-{1,2,3})
export AWS_EC2_METADATA_DISABLED=true AWS_PAGER=""

# on NODE COMMAND: runs the command on a server, as root.
on() { ssh -n "$1.example.test" sudo bash -ec "$(printf %q "${*:2}")"; }

# eventually COMMAND...: repeats the command silently until the command succeeds, for a minute at most.
eventually() {
  local deadline=$((SECONDS + 60))
  until "$@" >/dev/null 2>&1; do
    if ((SECONDS > deadline)); then "$@"; return; fi
    sleep 0.3
  done
}

# prints PATTERN COMMAND...: whether the output of the command has the pattern.
prints() {
  local output
  output="$("${@:2}" 2>&1)" || true
  grep -qE -- "$1" <<<"$output" || { echo "no line with $1 in: $output"; return 1; }
}

# refused PATTERN COMMAND...: whether the command fails with the pattern.
refused() {
  local output
  ! output="$("${@:2}" 2>&1)" && prints "$1" echo "$output"
}

endpoint() { echo "https://$1.example.test:7400"; }

wait_open() { for node; do eventually prints "$node +voter +open" conclave status || return; done; }

read_start_codes() { for node; do sed -i "/^$node /d" start-codes && on "$node" cat /run/conclave/start-code >>start-codes || return; done; }

unseal() { read_start_codes "$1" && conclave operator unseal --endpoints "$(endpoint "$1")" "${shares[@]}" && wait_open "$1"; }

restart() { for node; do on "$node" systemctl restart conclave && unseal "$node" || return; done; }

# accept_stand_in BASELINE: lets `doctor --after` accept the stand-in for the next version beside a development build.
# The stand-in is made from the same sources, which `doctor` cannot know.
accept_stand_in() {
  local problem='{code: "mixed-dev-builds", subject: "", severity: "warning", message: "the stand-in", next_step: ""}'
  jq ".problems += [$problem]" "$1" >"$1.new" && mv "$1.new" "$1"
}

# Stops a server, and empties its data directory.
wipe() { on "$1" 'systemctl stop conclave; rm -rf /var/lib/conclave'; }

# Leaves only n1, with a snapshot on its disk.
lose_quorum() {
  on n1 "printf '[raft]\nsnapshot_entries = 10\n' >>/etc/conclave/conclave.toml" && restart n1 || return
  for _ in {1..20}; do as bob key create || return; done
  eventually on n1 "find /var/lib/conclave -name '*.snap' | grep ." && wipe n2 && wipe n3
}

# Steps 2 and 3 of the recovery of n1, with the newest snapshot.
recover_from_snapshot() {
  local snapshot
  snapshot="$(on n1 "find /var/lib/conclave.old -name '*.snap'" | sort | tail -1)"
  scp -q share-? n1.example.test:/dev/shm/ &&
    on n1 "install -d -m 700 -o conclave /var/lib/conclave; cd /dev/shm; chown conclave share-?
      runuser -u conclave -- conclave recover begin --snapshot $snapshot --config /etc/conclave/conclave.toml ${shares[*]} --yes
      rm share-?; systemctl start conclave" &&
    read_start_codes n1 && conclave recover finish "${shares[@]}" && as carol audit verify
}

# interrupt_when COMMAND...: presses Ctrl-C as soon as the command succeeds.
interrupt_when() { (eventually "$@"; kill -INT -- "-$(ps -o tpgid= -p $$ | tr -d ' ')") & }

# new_token NODE: gives the server an empty SoftHSM token, in place of any earlier token.
new_token() {
  on "$1" "rm -rf /var/lib/softhsm/tokens/*; usermod -aG softhsm conclave
    runuser -u conclave -- softhsm2-util --init-token --free --label $1 --pin 123456 --so-pin 654321"
}

use_hsm() {
  new_token "$1" && on "$1" "cd /etc/conclave; printf 123456 >pin; chown conclave pin; chmod 600 pin
    printf '%s\n' [seal] 'type = \"pkcs11\"' [seal.pkcs11] 'module = \"/usr/lib/softhsm/libsofthsm2.so\"' \
      'token_label = \"$1\"' 'pin_file = \"pin\"' >>conclave.toml"
}

# trust FILE: puts the file in place of every CA file.
trust() {
  export CONCLAVE_CA_CERT="$1"
  for node in n1 n2 n3; do
    scp -q "$1" "$node.example.test:ca.pem" && on "$node" 'install -m 644 ca.pem /etc/conclave/' &&
      eventually prints "^conclave_trusted_ca_certificates $(grep -c BEGIN "$1")" \
        curl -s --cacert "$1" --cert "$CONCLAVE_CLIENT_CERT" --key "$CONCLAVE_CLIENT_KEY" "$(endpoint "$node")/metrics" || return
  done
}

# renew_all FOLDER: gives the nodes and alice certificates from the CA in the folder.
renew_all() {
  for node in n1 n2 n3; do
    conclave pki issue node "$node" --dir "$1" --host "$node.example.test" --region frankfurt && scp -q "$1/$node".{pem,key} "$node.example.test:" &&
      on "$node" "chown conclave $node.key; mv $node.pem $node.key /etc/conclave/" || return
  done
  conclave pki issue client alice --dir "$1" && export CONCLAVE_CLIENT_CERT="$1/alice.pem" CONCLAVE_CLIENT_KEY="$1/alice.key"
}

# start_siem SERVER: starts rsyslog on the server, and gives the receiver and the nodes their TLS files.
start_siem() {
  conclave pki issue node siem --dir safe --out pki --host "$1.example.test" && conclave pki issue client siem-client --dir safe --out pki || return
  scp -q pki/{ca.pem,siem.pem,siem.key} "$1.example.test:" && on "$1" 'install -D -t /etc/siem ca.pem siem.*; systemctl restart rsyslog' || return
  for node in n1 n2 n3; do
    scp -q pki/siem-client.* "$node.example.test:" &&
      on "$node" 'install -m 600 -o conclave siem-client.* /etc/conclave/; cp /etc/conclave/ca.pem /etc/conclave/siem-ca.pem' || return
  done
}

# run_sops ARGUMENT...: runs SOPS on n1, as the README does.
run_sops() {
  on n1 AWS_ENDPOINT_URL_KMS=http://127.0.0.1:7480 AWS_SHARED_CREDENTIALS_FILE=/var/lib/conclave-agent/credentials sops "$@"
}

# Whether the first client of a small site decrypts its first ciphertext, and nobody has enrolled.
decrypts() {
  local entries
  prints hunter2 run_sops decrypt secrets.yaml && entries="$(conclave audit list --action EnrolClient)" && [[ $entries != *EnrolClient* ]]
}

# put_ca FILE: puts the file in place of every CA file of a grown small site.
put_ca() {
  cp "$1" pki/ca.pem
  for node in n1 n4; do ssh "$node.example.test" sudo tee /var/lib/conclave-agent/ca.pem <"$1" >/dev/null || return; done
  trust "$PWD/pki/ca.pem"
}
