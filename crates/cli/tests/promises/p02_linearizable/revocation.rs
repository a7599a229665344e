//! P2 on real processes: once a permission is taken away, no node performs a use.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use conclave_client::{Client, ClientError, Reply, Revision};
use conclave_proto::v1;
use futures::future::join_all;

use crate::harness::shell::{Shell, administration, key_rule, policy, rule};
use crate::harness::{Cluster, LONG, count_from, load};

const NODES: usize = 3;
/// The cycles of giving and taking, for each way to take a permission. The soak test uses 1,000.
const ROUNDS: (&str, usize) = ("CONCLAVE_REVOCATION_ROUNDS", 9);

#[derive(Clone, Copy, Debug)]
enum Permission {
    KeyPolicy,
    Grant,
    RoleOfPrincipal,
    PolicyOfRole,
}

/// A decided use or an acknowledged change.
#[derive(Debug)]
struct Event {
    began: Instant,
    ended: Instant,
    revision: (u64, u32),
    /// Whether the use has succeeded, or whether the change allows uses.
    allows: bool,
}

#[test]
fn no_use_after_an_acknowledged_revocation() {
    let shell = Shell::on(Cluster::start(NODES), &["app"]);
    shell.write("use.json", policy([rule("Use", "Allow", &["kms:Encrypt"])]));
    shell.text(0, "operator", "role create user --policy use.json");
    shell.text(0, "operator", "principal create app");
    let runtime = tokio::runtime::Runtime::new().unwrap();
    for (permission, roles) in [
        (Permission::KeyPolicy, "--role user"),
        (Permission::Grant, "--none"),
        (Permission::RoleOfPrincipal, "--none"),
        (Permission::PolicyOfRole, "--role user"),
    ] {
        shell.text(0, "operator", &format!("principal set-roles app {roles}"));
        let key = shell.json(0, "dev", "key create")["key_id"].as_str().unwrap().to_owned();
        let (changes, uses) = runtime.block_on(run_workload(&shell.0, permission, &key));
        let mut racing = 0;
        for one in uses.iter().filter(|it| it.revision > changes[0].revision) {
            // In the order of the log, a use succeeds exactly if the last change allows the use.
            let position = changes.partition_point(|change| change.revision < one.revision);
            let (last, next) = (&changes[position - 1], changes.get(position));
            assert_eq!(one.allows, last.allows, "{permission:?}: {last:?} comes before {one:?}");
            // The order of the log agrees with real time.
            assert!(last.began < one.ended && next.is_none_or(|next| one.began < next.ended));
            racing +=
                usize::from(one.began < last.ended || next.is_some_and(|it| it.began < one.ended));
        }
        let allowed = uses.iter().filter(|it| it.allows).count();
        let (rounds, denied) = (changes.len() / 2, uses.len() - allowed);
        eprintln!(
            "{permission:?}: {rounds} rounds, {allowed} uses, {denied} denials, {racing} during a change"
        );
        assert!(allowed.min(denied).min(racing) >= rounds);
    }
}

/// Gives and takes the permission through all nodes in turn, while two clients at each node encrypt
/// without a pause. After each change, one more use goes to each node.
async fn run_workload(
    cluster: &Cluster,
    permission: Permission,
    key: &str,
) -> (Vec<Event>, Vec<Event>) {
    let user = |node| load::client_as(cluster, "app", node, LONG).at_first();
    let is_done = Arc::new(AtomicBool::new(false));
    let load: Vec<_> = (0..2 * NODES)
        .map(|node| {
            let (client, key, is_done) = (user(node), key.to_owned(), Arc::clone(&is_done));
            tokio::spawn(async move {
                let mut uses = Vec::new();
                while !is_done.load(Ordering::Relaxed) {
                    uses.extend(encrypt(&client, &key).await);
                }
                uses
            })
        })
        .collect();
    let admins: Vec<_> = (0..NODES).map(|node| load::client(cluster, node, LONG)).collect();
    let probes: Vec<_> = (0..NODES).map(user).collect();
    let (mut changes, mut uses, mut grant_id) = (Vec::new(), Vec::new(), String::new());
    for number in 0..2 * count_from(ROUNDS.0, ROUNDS.1) {
        let (began, allows) = (Instant::now(), number % 2 == 0);
        let revision =
            change(&admins[number % NODES], permission, key, allows, &mut grant_id).await;
        changes.push(event(began, revision.unwrap().revision.unwrap(), allows));
        uses.extend(join_all(probes.iter().map(|it| encrypt(it, key))).await.into_iter().flatten());
    }
    is_done.store(true, Ordering::Relaxed);
    uses.extend(join_all(load).await.into_iter().flat_map(Result::unwrap));
    (changes, uses)
}

async fn change(
    admin: &Client,
    permission: Permission,
    key: &str,
    allows: bool,
    grant_id: &mut String,
) -> Result<Reply<()>, ClientError> {
    let (key_id, effect) = (key.to_owned(), if allows { "Allow" } else { "Deny" });
    Ok(match permission {
        Permission::KeyPolicy => {
            let policy = policy([
                administration(),
                key_rule("Use", effect, &["user/app"], &["kms:Encrypt"]),
            ]);
            let request = v1::PutKeyPolicyRequest {
                key_id,
                policy: policy.to_string(),
                ..Default::default()
            };
            admin.put_key_policy(request).await?.map(drop)
        }
        Permission::Grant if allows => {
            let (grantee_principal, operations) = ("app".to_owned(), vec!["Encrypt".to_owned()]);
            let request = v1::CreateGrantRequest {
                key_id,
                grantee_principal,
                operations,
                ..Default::default()
            };
            admin.create_grant(request).await?.map(|created| *grant_id = created.grant_id)
        }
        Permission::Grant => {
            let request =
                v1::RevokeGrantRequest { key_id, grant_id: grant_id.clone(), dry_run: false };
            admin.revoke_grant(request).await?.map(drop)
        }
        Permission::RoleOfPrincipal => {
            let roles = allows.then(|| "user".to_owned()).into_iter().collect();
            admin
                .set_principal_roles(v1::SetPrincipalRolesRequest { name: "app".to_owned(), roles })
                .await?
                .map(drop)
        }
        Permission::PolicyOfRole => {
            let attach =
                [("use".to_owned(), policy([rule("Use", effect, &["kms:Encrypt"])]).to_string())]
                    .into();
            admin
                .update_role(v1::UpdateRoleRequest {
                    name: "user".to_owned(),
                    attach,
                    ..Default::default()
                })
                .await?
                .map(drop)
        }
    })
}

/// Returns `None` if the node has not decided, as during an election.
async fn encrypt(client: &Client, key: &str) -> Option<Event> {
    let began = Instant::now();
    let request =
        v1::EncryptRequest { key_id: key.to_owned(), plaintext: vec![1], ..Default::default() };
    match client.encrypt(request).await {
        Ok(reply) => Some(event(began, reply.revision.unwrap(), true)),
        Err(ClientError::Refused(refusal)) => {
            assert_eq!(refusal.name, "AccessDeniedException");
            Some(event(began, refusal.revision.unwrap(), false))
        }
        Err(_) => None,
    }
}

fn event(began: Instant, revision: Revision, allows: bool) -> Event {
    Event {
        began,
        ended: Instant::now(),
        revision: (revision.log_index, revision.position),
        allows,
    }
}
