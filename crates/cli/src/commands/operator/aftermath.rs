//! What a recovery, a theft and new operator shares leave for people to do. The test `disasters`
//! finds these words for each such cell of docs/reference/disasters.md.

use conclave_proto::v1::RecoveredNode;

use crate::output::printable;

/// After a restore, a recovery or a promotion.
pub(super) const AFTER_RECOVERY: &str = "\
The certificates of the former members stay valid: run `conclave certificate revoke` for each machine that you no longer control.";

/// After the removal of a stolen node.
pub(super) const AFTER_THEFT: &str = "\
The node also had these secrets:
- its TLS key: run `conclave certificate revoke`, and replace the root CA.
- the key of the issuing CA, if any. The CA is retired: begin the next with `conclave certificate ca request`.
- all second factors: run `conclave mfa reset` for each person.
- the old audit signing key: keep your earlier exports, because the new key also covers whatever the attacker has committed.";

/// After the removal of a stolen node, for the keys of key stores.
pub(super) const AFTER_THEFT_OF_STORES: &str = "\
The node had the PIN of each key store, and could use these keys without an audit entry. Only the HSM's own log shows that.
1. Cut the machine off from the HSM. If it was stolen with its own HSM, treat the keys like all others.
2. Run `conclave hsm disconnect NAME`, change the PIN in the HSM, and run `conclave hsm connect NAME --pin-file FILE`.
3. Compare the fingerprints in `conclave key describe` with those of `conclave hsm check --store` at a machine that you trust.
4. Check that each alias still names the right key.
5. Rotate each symmetric key, and re-encrypt its data. The attacker can still forge ciphertexts of the old versions, so then deny these with the condition key conclave:KeyVersion.
A pair cannot rotate. Its private key was not copied, but the attacker may have signed with it.";

/// After a restore, a recovery, a promotion or the removal of a stolen node.
pub(super) const ENDED_CREDENTIALS: &str = "\
These have ended, if the domain had any (see docs/reference/disasters.md):
- temporary credentials: restart the workloads that use OIDC tokens.
- enrolment tokens: repeat `conclave certificate token`.
- unused approvals and join tokens: approve again.
- links: run `conclave link add` in both domains, but only once this domain has new operator shares.";

/// After new operator shares without a theft.
pub(super) const AFTER_NEW_SHARES: &str = "\
Each linked domain suspends its link until its operators run `conclave link add` with the new id.
Unused approvals and join tokens end: approve again.";

/// What the key journal has added in a recovery. Empty if it has added nothing.
pub(super) fn describe_key_restore(recovered: &RecoveredNode) -> String {
    if recovered.restoring_keys {
        return "\nThe node is still restoring the keys of the journal, and refuses requests until \
                `conclave status` no longer says so.\n"
            .to_owned();
    }
    let mut text = match recovered.restored_keys {
        0 => String::new(),
        count => format!("\nKeys that the journal has created or extended: {count}\n"),
    };
    if recovered.restored_stored_keys > 0 {
        let count = recovered.restored_stored_keys;
        text += &format!("\nStored keys that the journal has created or changed: {count}\n");
    }
    if !recovered.skipped_keys.is_empty() {
        text += "\nThese keys of the journal were skipped; the audit entries RestoreKey and RestoreStoredKey have all:\n";
    }
    for skipped in &recovered.skipped_keys {
        text += &format!("  {}\n", printable(skipped));
    }
    if !recovered.lost_aliases.is_empty() {
        text += "\nThese keys came back without an alias, because it is taken:\n";
    }
    for alias in &recovered.lost_aliases {
        text += &format!("  {}\n", printable(alias));
    }
    text
}
