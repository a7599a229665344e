//! The target for the fold of `conclave residency report`, which sees entries before their
//! verification.

use conclave_audit::residency::{DomainHistory, Moment, Verdict};
use conclave_proto::audit::{Entry, Outcome, Pair};

use crate::Target;

pub(crate) const RESIDENCY_HISTORY: Target = Target {
    name: "residency_history",
    run: fold,
    valid: || vec![HISTORY.into()],
    smoke_cases: 3_000,
};

/// An entry is a line with its node, region and action, then resources and parameters.
const HISTORY: &str = "\
n1 a Init n1 n2 members=n1=a,n2=b regions=a,b
n1 a CreateKey arn:key/k Alias=alias/k Tag.data=eu
n1 a PutResidencyRules Rules=r Rule.r.Regions=a,b Rule.r.TagKey=data Rule.r.TagValue=eu
n1 a AddLink Link=us Regions=u
n1 a ReplicateKey arn:key/k ReplicaRegion=us PermanentId=1 Copies=eu,us Primary=eu Pins=r
n1 a SynchronizeMultiRegionKey arn:key/m Step=receive Link=us Created=true Copies=ap,us Primary=us
n1 a RemoveLink Link=us
n1 a AddNodes n3 step=admit region=b
n3 b Open memberRegion=a
n1 a RemoveNode n1 n3 step=commit epoch=2 threshold=2
n1 a RotateDomainKey
n1 a RunDrill kind=restore drill=1 region=a
n1 a CreateBackup step=verified location=s3://b
n3 c RecoverDomain step=commit sourceAuditSize=9 addRegion=c
n3 c SetPlacement step=commit regions=c members=n3=c";

/// Accepts a history in which the alias `alias/k` names a key.
fn fold(input: &[u8]) -> bool {
    let mut history = DomainHistory::default();
    for (index, line) in (0..).zip(String::from_utf8_lossy(input).lines()) {
        let mut words = line.split(' ');
        let [node, region, action] = [(); 3].map(|()| words.next().unwrap_or_default().to_owned());
        let outcome = Outcome::Success.into();
        let mut entry = Entry { node, region, action, outcome, ..Entry::default() };
        for word in words {
            match word.split_once('=') {
                Some((name, value)) => {
                    entry.parameters.push(Pair { name: name.into(), value: value.into() });
                }
                None => entry.resources.push(word.into()),
            }
        }
        history.push(Moment { index, time_ms: index }, &entry);
    }
    let domain = history.report();
    let Ok(key) = history.report_key("alias/k") else { return false };
    assert!(key.regions.is_subset(&domain.regions), "a key was where the domain never was");
    assert!(key.verdict <= domain.verdict, "a key has a worse verdict than its domain");
    assert!(key.verdict != Verdict::Ok || key.gaps.is_empty(), "a gap went unnoticed");
    true
}
