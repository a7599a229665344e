//! An issuing CA below a company's CA that constrains the subjects.

use std::fs;
use std::process::Command;

use conclave_prerequisites::has_programs;

use super::{assert_fails, command, command_as, path, succeed};
use crate::harness::{Cluster, json, run};

const EXTENSIONS: &str = "\
[root]
basicConstraints = critical, CA:TRUE
keyUsage = critical, keyCertSign
nameConstraints = critical, permitted;URI:dev, permitted;dirName:company
[company]
C = DE
O = Example
[issuing]
basicConstraints = critical, CA:TRUE, pathlen:0
keyUsage = critical, keyCertSign
extendedKeyUsage = clientAuth
";

fn openssl(cluster: &Cluster, line: &str, subject: &str) {
    let mut command = Command::new("openssl");
    run(command.current_dir(cluster.dir.path()).args(line.split(' ')).args(["-subj", subject]));
}

#[test]
fn renewed_certificates_stay_inside_the_constraints_of_the_company() {
    if !has_programs(&["openssl"]) {
        return;
    }
    let mut cluster = Cluster::start(1);
    fs::write(path(&cluster, "ext"), EXTENSIONS).unwrap();
    let line = "req -x509 -newkey ed25519 -noenc -keyout root.key -out root.pem -config ext -extensions root";
    openssl(&cluster, line, "/C=DE/O=Example/CN=Root");
    let ca_file = path(&cluster, "n1/ca.pem");
    let both = [&ca_file, &path(&cluster, "root.pem")].map(|file| fs::read(file).unwrap());
    for file in [ca_file, path(&cluster, "pki/ca.pem")] {
        fs::write(file, both.concat()).unwrap();
    }
    cluster.kill("n1");
    cluster.restart("n1");
    cluster.unseal("n1");

    succeed(&cluster, "certificate ca request");
    let enable = "certificate ca enable --in issuing.pem";
    let sign = |subject| {
        let line = "x509 -req -in issuing-ca.csr -CA root.pem -CAkey root.key -extfile ext -extensions issuing -out issuing.pem";
        openssl(&cluster, line, subject);
    };
    for (subject, cause) in [
        ("/OU=Conclave issuing CA/CN=KMS", "outside the name constraints"),
        ("/C=DE/O=Example/OU=IT/OU=Conclave issuing CA/CN=KMS", "each attribute only once"),
    ] {
        sign(subject);
        assert_fails(command(&cluster, enable), 2, cause);
    }
    sign("/C=DE/O=Example/ST=Berlin/OU=Conclave issuing CA/CN=KMS");
    json(cluster.command(enable, &[1, 2, 3]).current_dir(cluster.dir.path())).unwrap();

    json(&mut command_as(&cluster, "pki/key-user", "certificate renew")).unwrap();
    json(&mut command_as(&cluster, "pki/key-user", "access-key list")).unwrap();
    let mut subject = Command::new("openssl");
    subject.args(["x509", "-noout", "-subject", "-nameopt", "compat", "-in"]);
    let subject = subject.arg(path(&cluster, "pki/key-user.pem")).output().unwrap().stdout;
    assert_eq!(String::from_utf8(subject).unwrap(), "subject=/C=DE/O=Example/CN=key-user\n");
}
