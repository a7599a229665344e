//! The domains of `conclave dev`, with their regions, zones and survival goals.

use std::collections::BTreeSet;

use clap::Args;
use conclave_pki::RegionName;
use conclave_policy::AccountId;
use conclave_proto::record::{self, Member};
use conclave_seal::init::{DomainInitError, is_region_name};
use conclave_seal::membership::{Placement, PlacementError, SurvivalGoal};

use super::accounts::DevAccount;
use crate::error::CliError;

const NODES_DEFAULT: usize = 3;
const NODES_MAX: u16 = 9;
const DOMAINS: std::ops::RangeInclusive<usize> = 2..=3;
/// The default name of a single domain.
const LOCAL: &str = "local";

#[derive(Clone, Debug, Args)]
pub(super) struct TopologyArgs {
    /// The name of the domain, which is the region in ARNs and for AWS clients, such as us-east-1.
    #[arg(long, alias = "domain", value_name = "NAME", default_value = LOCAL, value_parser = parse_domain_name, conflicts_with = "domains")]
    domain_name: RegionName,
    /// The account in ARNs: 12 digits.
    #[arg(long, value_name = "DIGITS", default_value = "000000000000", value_parser = parse_account)]
    account: AccountId,
    /// Further accounts, such as payments,shop. Each has the people NAME.ada and NAME.ben, and the
    /// key user NAME.app. Act as one of them with `. DIR/pki/NAME.ada.env`.
    #[arg(long, value_delimiter = ',', value_name = "NAME,...", conflicts_with = "domains")]
    accounts: Vec<String>,
    /// Start 2 or 3 linked domains, such as eu,us, with profiles and an agent. Each domain has its
    /// own CA and its own directory, and allows only the region with the domain's name.
    #[arg(long, value_delimiter = ',', value_name = "NAME,...", conflicts_with_all = ["regions", "home"])]
    domains: Vec<RegionName>,
    /// The number of nodes in a domain. By default, the length of --regions or of --zones, or else 3.
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..=i64::from(NODES_MAX)))]
    nodes: Option<u16>,
    /// The region of each node, such as eu,eu,us. By default, the name of the domain.
    #[arg(long, value_delimiter = ',', value_name = "REGION,...")]
    regions: Vec<RegionName>,
    /// The zone of each node, such as a,a,b,b,c. By default, each node has a zone with its name.
    #[arg(long, value_delimiter = ',', value_name = "ZONE,...")]
    zones: Vec<String>,
    /// The survival goal: zone, region or standby. With this flag or with --home, the domain allows
    /// only the regions of its nodes.
    #[arg(long, value_name = "GOAL")]
    survive: Option<SurvivalGoal>,
    /// The region that keeps the leader.
    #[arg(long, value_name = "REGION")]
    home: Option<RegionName>,
}

/// The name and the location of a node.
#[derive(Clone, Debug)]
pub(super) struct Site {
    pub(super) name: String,
    pub(super) region: RegionName,
    pub(super) zone: String,
}

/// A domain from [`TopologyArgs`]. The nodes meet the goal of the placement.
pub(super) struct Topology {
    pub(super) domain: String,
    pub(super) account: AccountId,
    pub(super) further_accounts: Vec<DevAccount>,
    pub(super) sites: Vec<Site>,
    pub(super) placement: Option<Placement>,
}

impl Topology {
    /// A single domain, or the domains of `--domains` in the given order.
    pub(super) fn parse_all(args: &TopologyArgs) -> Result<Vec<Self>, CliError> {
        if args.domains.is_empty() {
            return Ok(vec![Self::parse(args, &args.domain_name)?]);
        }
        let distinct: BTreeSet<_> = args.domains.iter().collect();
        if distinct.len() != args.domains.len() || !DOMAINS.contains(&distinct.len()) {
            let problem = "--domains needs 2 or 3 different names, such as eu,us";
            return Err(CliError::Usage(problem.to_owned()));
        }
        if let Some(name) = args.domains.iter().find(|name| !is_region_name(name.as_ref())) {
            let rule = DomainInitError::DomainName;
            return Err(CliError::Usage(format!("--domains has the name {name}, but {rule}")));
        }
        args.domains.iter().map(|domain| Self::parse(args, domain)).collect()
    }

    fn parse(args: &TopologyArgs, domain: &RegionName) -> Result<Self, CliError> {
        let mut sites = Vec::new();
        for index in 0..count_nodes(args)? {
            let name = format!("n{}", index + 1);
            let region = args.regions.get(index).unwrap_or(domain).clone();
            let zone = args.zones.get(index).unwrap_or(&name).clone();
            sites.push(Site { name, region, zone });
        }
        let is_placed = args.survive.is_some() || args.home.is_some() || !args.domains.is_empty();
        let placement = is_placed.then(|| place(&sites, args));
        Ok(Self {
            domain: domain.to_string(),
            account: args.account,
            further_accounts: DevAccount::parse_all(&args.accounts, args.account.as_str())?,
            placement: placement.transpose()?,
            sites,
        })
    }
}

fn parse_domain_name(text: &str) -> Result<RegionName, String> {
    if text.contains(',') {
        return Err("give one name; for several linked domains, use --domains".to_owned());
    }
    let name = text.parse().ok().filter(|_| is_region_name(text));
    name.ok_or_else(|| DomainInitError::DomainName.to_string())
}

fn parse_account(text: &str) -> Result<AccountId, DomainInitError> {
    AccountId::parse(text).ok_or(DomainInitError::Account)
}

fn count_nodes(args: &TopologyArgs) -> Result<usize, CliError> {
    let lists = [("region", args.regions.len()), ("zone", args.zones.len())];
    let mut given = lists.into_iter().filter(|(_, length)| *length > 0);
    let listed = given.clone().next().map(|(_, length)| length);
    let nodes = args.nodes.map(usize::from).or(listed).unwrap_or(NODES_DEFAULT);
    match given.find(|(_, length)| *length != nodes) {
        Some((item, length)) => Err(CliError::Usage(format!(
            "--{item}s needs one {item} for each of the {nodes} nodes, but has {length}"
        ))),
        None if nodes > NODES_MAX.into() => Err(CliError::Usage(format!(
            "each item of --regions or --zones is a node; give at most {NODES_MAX}, not {nodes}"
        ))),
        None => Ok(nodes),
    }
}

/// Allows the regions of `sites`.
fn place(sites: &[Site], args: &TopologyArgs) -> Result<Placement, CliError> {
    let regions: BTreeSet<_> = sites.iter().map(|site| site.region.to_string()).collect();
    let record = record::Placement {
        regions: regions.into_iter().collect(),
        survive: args.survive.map(|goal| goal.to_string()).unwrap_or_default(),
        home: args.home.as_ref().map(ToString::to_string).unwrap_or_default(),
        ..Default::default()
    };
    let placement = Placement::parse(&record).map_err(|error| match error {
        PlacementError::TooFewRegions { goal, needed } => {
            unmet_goal(goal, &format!("The goal needs nodes in at least {needed} regions."))
        }
        error => CliError::Usage(error.to_string()),
    })?;
    let voter = |site: &Site| Member {
        region: site.region.to_string(),
        zone: site.zone.clone(),
        ..Member::default()
    };
    let voters: Vec<_> = sites.iter().map(voter).collect();
    let status = placement.assess(&voters, voters.len() / 2 + 1);
    match args.survive.filter(|_| !status.goal_met) {
        Some(goal) => Err(unmet_goal(goal, &format!("{} {}", status.summary, status.advice))),
        None => Ok(placement),
    }
}

fn unmet_goal(goal: SurvivalGoal, reason: &str) -> CliError {
    let example = match goal {
        SurvivalGoal::Zone => "--zones a,b,c",
        SurvivalGoal::Region => "--regions a,b,c",
        SurvivalGoal::Standby => "--regions a,a,b",
    };
    CliError::Usage(format!(
        "these nodes cannot meet the goal {goal}. {reason} For example, {example} meets the goal"
    ))
}
