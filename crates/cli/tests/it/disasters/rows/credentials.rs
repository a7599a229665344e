//! A row for each kind of credential.

use conclave_crypto::totp;
use serde_json::Value;

use super::base32::decode_totp_secret;
use super::kinds::CredentialKind;
use super::probes::*;
use super::remedies::*;
use crate::disasters::row::{Phase, Probe, Row, SURVIVES, probe, require};
use crate::disasters::signed_call::Listener;
use crate::disasters::site::{OWN, Site};

pub(super) fn row(kind: CredentialKind) -> Row {
    match kind {
        CredentialKind::RootCertificate => {
            Row::new("a client certificate from the root CA", ALWAYS, |_| {
                succeeds_as("key-user".to_owned(), USE)
            })
        }
        CredentialKind::IssuedCertificate => {
            Row::new("a client certificate from the issuing CA", ALWAYS, |site| {
                let name = site.new_client();
                site.attempt_as(&name, "certificate renew").unwrap();
                succeeds_as(name, USE)
            })
        }
        CredentialKind::CertificateWithoutRights => {
            Row::new("a certificate without rights, which never gains any", ALWAYS, |site| {
                let name = site.new_name();
                site.run(&format!("pki request {name} --dir pki"));
                site.run_with_shares(&format!(
                    "pki issue client {name} --dir pki --request pki/{name}.csr"
                ));
                site.run(&format!("principal create {name} --role key-user"));
                is_refused(name, USE, "was no principal")
            })
        }
        CredentialKind::AccessKey => {
            Row::new("an access key", after_theft(CREATE_ACCESS_KEY), |site| {
                signs(site, Listener::SigV4)
            })
        }
        CredentialKind::XksAccessKey => {
            Row::new("an access key for XKS", after_theft(CREATE_ACCESS_KEY), |site| {
                signs(site, Listener::Xks)
            })
        }
        CredentialKind::WebIdentityToken => Row::new("an OIDC token", ALWAYS, |site| {
            let workload = new_workload(site);
            succeeds(login(site, &workload))
        }),
        CredentialKind::Session => {
            Row::new("temporary credentials", after_recovery_or_theft(RESTART_WORKLOADS), log_in)
        }
        CredentialKind::EnrolmentToken => {
            Row::new("an enrolment token", after_recovery_or_theft(CREATE_TOKEN), |site| {
                let name = new_token(site);
                probe(move |site| enrol(site, &name).map(drop))
            })
        }
        CredentialKind::ReplacementToken => Row::new(
            "a token for an existing name",
            after_recovery_or_theft(CREATE_TOKEN),
            |site| {
                let name = site.new_name();
                site.run(&format!("principal create {name} --role key-user"));
                let line = format!("certificate token {name} --replace");
                let id = site.ask("dev", &line);
                site.approve("auditor", &id);
                site.approve("key-administrator", &id);
                site.run(&line);
                probe(move |site| enrol(site, &name).map(drop))
            },
        ),
        CredentialKind::Approval => {
            Row::new("an unused approval of an approver", [APPROVE_AGAIN; 5], |site| {
                let name = site.new_client();
                let request = "access request auditor --for 1h --reason approved";
                site.approve("auditor", &site.ask(&name, request));
                succeeds_as(name, request)
            })
        }
        CredentialKind::SecondPerson => {
            Row::new("an unused approval of a second person", [APPROVE_AGAIN; 5], |site| {
                let (_, create_token) = approve_token(site);
                succeeds(create_token)
            })
        }
        CredentialKind::ShareSignatures => {
            Row::new("unused approvals of share holders", [APPROVE_AGAIN; 5], sign_with_shares)
        }
        CredentialKind::LinkedDomain => {
            Row::new("the identity of a linked domain", [ADD_LINK; 5], |_| {
                probe(|site| replicate(site.other(), OWN).map(drop))
            })
        }
    }
}

/// The credentials that authenticate no request by themselves, and the limits on credentials.
pub(super) fn further_rows() -> [Row; 7] {
    [
        Row::new("the suspension of an account", ALWAYS, stays_suspended),
        Row::new("the expiry of an access key", after_theft(CREATE_ACCESS_KEY), keeps_expiry)
            .at(Phase::Regrown),
        Row::new("the marks of people, and the allowed kinds of tokens", ALWAYS, mark_people)
            .at(Phase::Regrown),
        Row::new("an issuer's rule for its trusts", ALWAYS, |site| {
            let name = new_workload(site);
            site.run_with_shares(&format!(
                "issuer set-keys {name} --keys {name}.jwks --trusts one-person"
            ));
            succeeds(format!("role trust {name} --issuer {name} --subject further"))
        })
        .at(Phase::Regrown),
        Row::new("a second factor", after_theft(RESET_MFA), enrol_second_factor),
        Row::new("the domain id that clients have", after_new_shares(DISTRIBUTE_ID), |site| {
            succeeds(format!("{USE} --domain-id {}", site.cluster.env()["CONCLAVE_DOMAIN"]))
        }),
        Row::new(
            "the certificate of a lost node",
            [REVOKE, REVOKE, REVOKE, REVOKE, SURVIVES],
            |_| {
                // The node has joined again with that certificate.
                probe(|site| require(site.node_status("n2")["state"] == "open", "n2 is not open"))
            },
        )
        .at(Phase::Regrown),
    ]
}

fn keeps_expiry(site: &mut Site) -> Probe {
    site.run("access set --access-key-days 90");
    let expires_ms = site.json("access-key create")["expires_ms"].as_u64().unwrap();
    assert_ne!(expires_ms, 0);
    prints("access-key list --output json", expires_ms.to_string())
}

fn mark_people(site: &mut Site) -> Probe {
    // These terms replace those of the row for the nodes' renewal, and so repeat them.
    site.enable_ca(
        "--nodes",
        "--node-lifetime 14d --person dev --person auditor --tokens machines",
    );
    probe(|site| {
        let ca = site.json("certificate ca status");
        require(
            site.json("whoami")["marked"] == true
                && ca["requires_marks"] == true
                && ca["tokens"][0] == "machines",
            ca,
        )
    })
}

fn log_in(site: &mut Site) -> Probe {
    let workload = new_workload(site);
    site.run(&login(site, &workload));
    let endpoint = Listener::SigV4.address(site);
    succeeds(format!("{USE} --session-file {workload}.session --endpoints https://{endpoint}"))
}

fn sign_with_shares(site: &mut Site) -> Probe {
    let name = site.new_client();
    let until = unix_secs() + 3_000;
    let approve =
        format!("operator approve --give-role auditor --principal {name} --until {until}");
    let approvals = [1, 2, 3].map(|number| {
        site.run(&format!("{approve} --share-file {}", site.cluster.share_file(number).display()))
    });
    site.write(&name, approvals.concat());
    let request =
        format!("access request auditor --until {until} --reason signed --approval {name}");
    succeeds_as(name, &request)
}

fn enrol_second_factor(site: &mut Site) -> Probe {
    let name = site.new_client();
    let enrolled = site.attempt_as(&name, "mfa enroll --output json").unwrap();
    let enrolled: Value = serde_json::from_str(&enrolled).unwrap();
    let secret = decode_totp_secret(enrolled["secret"].as_str().unwrap());
    let verify = move |site: &Site, steps_ahead: u64| {
        let code = totp::code(&secret, unix_secs() * 1_000 / totp::STEP_MS + steps_ahead);
        site.attempt_as(&name, &format!("mfa verify {code:06}")).map(drop)
    };
    verify(site, 0).unwrap();
    // A code works once, and the next code is valid already.
    probe(move |site| verify(site, 1))
}
