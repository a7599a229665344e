//! What the audit entry `EraseKey` proves, and the copies that it leaves out.

use conclave_audit::action::AuditAction;
use conclave_audit::erasure::{
    DESTROYED_MS, MEMBERS, NOTHING_OUTSIDE, OUTSIDE, Outside, STORE_OBJECTS,
};
use conclave_audit::parameters::parameter;
use conclave_proto::audit::{Entry, Outcome};

/// A node's statement that a destroyed key has left the files of all members.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ErasureProof<'a> {
    /// The key's ARN.
    pub key: &'a str,
    /// The cluster time of the destruction.
    pub destroyed_ms: u64,
    /// The names of the members whose files the statement covers.
    pub members: Vec<&'a str>,
    /// The names of the kinds of copies that the cluster cannot check.
    pub outside: Vec<&'a str>,
    /// The labels of the objects that the key has needed. They stay in its key store.
    pub store_objects: Vec<&'a str>,
}

impl<'a> ErasureProof<'a> {
    /// `None` unless a node has erased the key, and the entry has the whole scope. A missing list of
    /// copies must not read as an empty one.
    pub fn of(entry: &'a Entry) -> Option<Self> {
        let is_erasure = AuditAction::of(entry) == Some(AuditAction::EraseKey)
            && entry.outcome() == Outcome::Success
            && entry.principal.starts_with("node/");
        if !is_erasure {
            return None;
        }
        let list = |name: &str| {
            let text = parameter(entry, name).filter(|text| !text.is_empty())?;
            Some(Vec::from_iter(text.split(',')))
        };
        let mut outside = list(OUTSIDE)?;
        outside.retain(|name| *name != NOTHING_OUTSIDE);
        Some(Self {
            key: entry.resources.first()?.as_str(),
            destroyed_ms: parameter(entry, DESTROYED_MS)?.parse().ok()?,
            members: list(MEMBERS)?,
            outside,
            store_objects: list(STORE_OBJECTS).unwrap_or_default(),
        })
    }
}

/// A phrase for each kind of copy in `names`, or a single one that says that there is none.
pub fn describe_outside(names: &[impl AsRef<str>]) -> Vec<String> {
    if names.is_empty() {
        return vec!["the cluster knows of no copy outside its files".to_owned()];
    }
    let describe = |name: &str| match Outside::from_name(name) {
        Some(kind) => format!("a copy may be in {} ({name})", kind.describe()),
        None => format!("a copy may be in a place that this version does not know ({name})"),
    };
    names.iter().map(|name| describe(name.as_ref())).collect()
}

#[cfg(test)]
mod tests {
    use conclave_proto::audit::Pair;

    use super::*;

    fn erasure(outside: &str) -> Entry {
        let parameters = [(DESTROYED_MS, "7"), (MEMBERS, "n1,n2"), (OUTSIDE, outside)]
            .map(|(name, value)| Pair { name: name.to_owned(), value: value.to_owned() });
        Entry {
            principal: "node/n1".to_owned(),
            action: AuditAction::EraseKey.name().to_owned(),
            resources: vec!["arn".to_owned()],
            parameters: parameters.into(),
            outcome: Outcome::Success.into(),
            ..Entry::default()
        }
    }

    #[test]
    fn a_proof_has_its_members_and_every_kind_of_copy() {
        let entry = erasure("replica,tape");
        let expected = ErasureProof {
            key: "arn",
            destroyed_ms: 7,
            members: vec!["n1", "n2"],
            outside: vec!["replica", "tape"],
            store_objects: Vec::new(),
        };
        assert_eq!(ErasureProof::of(&entry).unwrap(), expected);
        let phrases = describe_outside(&expected.outside);
        assert!(phrases[0].contains(Outside::Replica.describe()), "{phrases:?}");
        assert!(phrases[1].ends_with("does not know (tape)"), "{phrases:?}");
        assert!(ErasureProof::of(&erasure(NOTHING_OUTSIDE)).unwrap().outside.is_empty());
    }

    #[test]
    fn only_a_whole_and_successful_entry_of_a_node_is_a_proof() {
        let valid = || erasure(NOTHING_OUTSIDE);
        let mut entries = vec![
            Entry { outcome: Outcome::Refused.into(), ..valid() },
            Entry { outcome: Outcome::Denied.into(), ..valid() },
            Entry { outcome: Outcome::Unspecified.into(), ..valid() },
            Entry { principal: "alice".to_owned(), ..valid() },
            Entry { action: AuditAction::DestroyKey.name().to_owned(), ..valid() },
            Entry { resources: Vec::new(), ..valid() },
            erasure(""),
        ];
        for position in 0..valid().parameters.len() {
            let mut entry = valid();
            entry.parameters.remove(position);
            entries.push(entry);
        }
        for entry in &entries {
            assert_eq!(ErasureProof::of(entry), None);
        }
    }
}
