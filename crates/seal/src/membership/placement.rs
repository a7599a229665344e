//! The allowed regions, the survival goal and the home region of a domain.
//!
//! Together they are the domain's *placement*.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use conclave_pki::{NameError, RegionName};
use conclave_proto::record;
use conclave_store::{RecordId, View, Write, public};
use prost::Message;

/// The limit on allowed regions.
pub const REGIONS_MAX: usize = 16;

/// The loss that a domain is meant to survive.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SurvivalGoal {
    /// Any one zone, without people.
    Zone,
    /// Any one region, without people.
    Region,
    /// Any one region, if need be by a promotion.
    Standby,
}

impl SurvivalGoal {
    /// The name in commands, records and the status.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Zone => "zone",
            Self::Region => "region",
            Self::Standby => "standby",
        }
    }

    /// The fewest regions that can meet the goal.
    const fn regions_min(self) -> usize {
        match self {
            Self::Zone => 1,
            Self::Standby => 2,
            Self::Region => 3,
        }
    }
}

impl FromStr for SurvivalGoal {
    type Err = PlacementError;

    fn from_str(text: &str) -> Result<Self, PlacementError> {
        let mut goals = [Self::Zone, Self::Region, Self::Standby].into_iter();
        goals.find(|goal| goal.as_str() == text).ok_or(PlacementError::Goal)
    }
}

impl fmt::Display for SurvivalGoal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// The checked record `Placement`. The default allows no region.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Placement {
    regions: BTreeSet<String>,
    goal: Option<SurvivalGoal>,
    home: Option<String>,
    changed_ms: u64,
}

impl Placement {
    /// The id of the record.
    pub const RECORD: RecordId = public::PLACEMENT.id;

    /// `None` if the domain has no placement. An unreadable record allows no region.
    pub fn read(view: &(impl View + ?Sized)) -> Option<Self> {
        view.digest(&Self::RECORD)?;
        let blob = view.blob(&Self::RECORD).ok().flatten();
        Some(blob.map_or_else(Self::default, |blob| Self::from_blob(&blob)))
    }

    /// The placement in a stored record. An unreadable record allows no region.
    pub fn from_blob(blob: &[u8]) -> Self {
        let record = record::Placement::decode(blob).ok();
        record.and_then(|record| Self::parse(&record).ok()).unwrap_or_default()
    }

    /// Checks a record or a request. The order of the regions does not matter.
    pub fn parse(record: &record::Placement) -> Result<Self, PlacementError> {
        if !(1..=REGIONS_MAX).contains(&record.regions.len()) {
            return Err(PlacementError::Count { found: record.regions.len() });
        }
        let mut regions = BTreeSet::new();
        for region in &record.regions {
            region.parse::<RegionName>()?;
            if !regions.insert(region.clone()) {
                return Err(PlacementError::Twice { region: region.clone() });
            }
        }
        let goal: Option<SurvivalGoal> = non_empty(&record.survive).map(str::parse).transpose()?;
        if let Some(goal) = goal.filter(|goal| regions.len() < goal.regions_min()) {
            return Err(PlacementError::TooFewRegions { goal, needed: goal.regions_min() });
        }
        let home = non_empty(&record.home).map(str::to_owned);
        let placement = Self { regions, goal, home, changed_ms: record.changed_ms };
        if let Some(home) = placement.home().filter(|home| !placement.allows(home)) {
            home.parse::<RegionName>()?;
            return Err(PlacementError::Home { home: home.to_owned(), allowed: placement.list() });
        }
        Ok(placement)
    }

    /// The stored form.
    pub fn to_record(&self) -> record::Placement {
        record::Placement {
            regions: self.regions.iter().cloned().collect(),
            survive: self.goal.map_or("", SurvivalGoal::as_str).to_owned(),
            home: self.home.clone().unwrap_or_default(),
            changed_ms: self.changed_ms,
        }
    }

    /// The write that stores this placement.
    pub fn to_write(&self) -> Write {
        Write::put(Self::RECORD, self.to_record().encode_to_vec())
    }

    /// The allowed regions, sorted.
    pub fn regions(&self) -> &BTreeSet<String> {
        &self.regions
    }

    /// The survival goal, if any.
    pub fn goal(&self) -> Option<SurvivalGoal> {
        self.goal
    }

    /// The region in which the leader should be, if any.
    pub fn home(&self) -> Option<&str> {
        self.home.as_deref()
    }

    /// The Unix time in milliseconds of the last approved change.
    pub fn changed_ms(&self) -> u64 {
        self.changed_ms
    }

    /// Whether a node of `region` may have the root key. An empty text stands for no region.
    pub fn allows(&self, region: &str) -> bool {
        self.regions.contains(region)
    }

    /// Like [`Self::allows`], with the reason for the node `name`.
    pub fn check(&self, name: &str, region: &str) -> Result<(), ForeignRegion> {
        match self.allows(region) {
            true => Ok(()),
            false => Err(ForeignRegion {
                name: name.to_owned(),
                region: region.to_owned(),
                allowed: self.list(),
            }),
        }
    }

    /// This placement with one more allowed region.
    pub fn with_region(&self, region: &str) -> Result<Self, PlacementError> {
        let mut record = self.to_record();
        if !self.allows(region) {
            record.regions.push(region.to_owned());
        }
        Self::parse(&record)
    }

    /// The parameters of the audit entry that sets this placement for these members.
    pub fn audit_parameters(&self, members: &[record::Member]) -> Vec<(&'static str, String)> {
        let record::Placement { regions, survive, home, .. } = self.to_record();
        vec![
            ("regions", regions.join(",")),
            ("survive", survive),
            ("home", home),
            members_parameter(members),
        ]
    }

    fn list(&self) -> String {
        self.to_record().regions.join(", ")
    }
}

/// The audit parameter with the region of each member, such as `n1=frankfurt,n2=paris`.
pub fn members_parameter(members: &[record::Member]) -> (&'static str, String) {
    let items: Vec<_> = members.iter().map(|it| format!("{}={}", it.name, it.region)).collect();
    ("members", items.join(","))
}

fn non_empty(text: &str) -> Option<&str> {
    (!text.is_empty()).then_some(text)
}

/// The certificate of a node names no allowed region.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub struct ForeignRegion {
    name: String,
    region: String,
    allowed: String,
}

impl fmt::Display for ForeignRegion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { name, region, allowed } = self;
        match region.is_empty() {
            true => write!(f, "the certificate of {name} has no region")?,
            false => write!(f, "the certificate of {name} has the region {region}")?,
        }
        match allowed.is_empty() {
            true => f.write_str(", but the domain's allowed regions cannot be read"),
            false => write!(f, ", but the allowed regions are {allowed}"),
        }
    }
}

/// A placement is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the error messages are the documentation")]
pub enum PlacementError {
    #[error("name 1 to {REGIONS_MAX} allowed regions with --regions, not {found}")]
    Count { found: usize },
    #[error(transparent)]
    Name(#[from] NameError),
    #[error("the region {region} is named twice; name each allowed region once")]
    Twice { region: String },
    #[error("the survival goal must be zone, region or standby")]
    Goal,
    #[error(
        "the goal {goal} needs at least {needed} allowed regions; allow more regions, or choose another goal with --survive"
    )]
    TooFewRegions { goal: SurvivalGoal, needed: usize },
    #[error(
        "the home region {home} is not among the allowed regions {allowed}; choose one with --home"
    )]
    Home { home: String, allowed: String },
}
