//! The commands that replace the expired certificate of a node, with its own name, hosts and region.

use conclave_pki::Identity;

/// For a node that cannot start, in a cluster that runs.
pub(crate) fn advise_start(certificate: &Identity) -> String {
    let name = certificate.name();
    let issue = issue_command(certificate);
    let signing = format!(
        "If the cluster runs and its issuing CA renews nodes, an operator and k share holders run:\n  \
         {issue} --save-change {name}.json\n  \
         conclave operator approve --identity-change {name}.json --share-file SHARE >> approvals\n  \
         {issue} --approval approvals"
    );
    advise(certificate, &signing)
}

/// For the node of a restore, a recovery or a promotion, which has no cluster to ask.
pub(crate) fn advise_recovery(certificate: &Identity) -> String {
    let signing = format!(
        "If the issuing CA renews nodes, k share holders can sign with its key from a backup:\n  {} --from BACKUPS",
        issue_command(certificate)
    );
    advise(certificate, &signing)
}

fn advise(certificate: &Identity, signing: &str) -> String {
    let name = certificate.name();
    format!(
        "Create a key and the request new/{name}.csr on this machine:\n  \
         conclave pki request {name} --dir new\n\
         {signing}\n\
         Otherwise sign with the offline CA, whose ca.key must be in --dir:\n  {}\n\
         Then replace the certificate and the key under [tls] with new/{name}.pem and new/{name}.key.",
        issue_command(certificate)
    )
}

fn issue_command(certificate: &Identity) -> String {
    let name = certificate.name();
    let mut command =
        format!("conclave pki issue node {name} --dir pki --request new/{name}.csr --out new");
    // People paste the command into a shell, and another CA may have signed any text as a host.
    let is_plain = |it: char| it.is_ascii_alphanumeric() || ".-_:".contains(it);
    for host in certificate.hosts().iter().filter(|host| host.chars().all(is_plain)) {
        command += &format!(" --host {host}");
    }
    command.extend(certificate.region().map(|region| format!(" --region {region}")));
    command
}
