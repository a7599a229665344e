//! A scripted month of regular use, with three planted misuses. The log begins with the month.

use conclave_analysis::text::date;
use conclave_analysis::usage::{UnusualKind, Usage, unusual_use};
use conclave_input::time::DAY_MS;
use conclave_proto::audit::Entry;

use crate::common::{Dice, START_MS, decryption, denied};

const DAYS: u64 = 30;
const SERVICES: u64 = 8;
const PEOPLE: u64 = 6;
const OFFICE: &str = "192.168.1.20";
const VPN: &str = "172.16.0.20";

struct Month {
    dice: Dice,
    usage: Usage,
    /// The decryptions of each service on an average workday.
    volumes: Vec<u64>,
}

impl Month {
    fn new(seed: u64) -> Self {
        let mut dice = Dice::new(seed);
        let volumes = (0..SERVICES).map(|_| 30 + dice.below(120)).collect();
        let mut month = Self { dice, usage: Usage::default(), volumes };
        (0..SERVICES).for_each(|number| month.run_service(number));
        (0..PEOPLE).for_each(|number| month.run_person(number));
        month.run_jobs();
        month
    }

    fn send(&mut self, entry: &Entry, count: u64) {
        (0..count).for_each(|_| self.usage.add(entry));
    }

    /// Noise, growth, quiet weekends, a busy day, moves between three zones, a new key, and deployments
    /// with a few denials.
    fn run_service(&mut self, number: u64) {
        let name = format!("service-{number}");
        let [busy_day, new_key_day] = [self.dice.below(DAYS), self.dice.below(2 * DAYS)];
        for day in 0..DAYS {
            let mut count = self.volumes[number as usize] * (60 + self.dice.below(80) + day) / 100;
            count = count * if day == busy_day { 2 } else { 1 } / if day % 7 >= 5 { 3 } else { 1 };
            let address = format!("10.0.{}.{}", self.dice.below(3), self.dice.below(250));
            let entry = decryption(day, &name, &format!("key-{number}"), &address);
            self.send(&entry, count);
            let denials =
                if self.dice.chance(8) { self.dice.below(18) } else { self.dice.below(2) };
            self.send(&denied(entry), denials);
            let new_key = format!("new-{number}");
            let creation =
                Entry { action: "CreateKey".into(), ..decryption(day, "admin", &new_key, OFFICE) };
            self.send(&creation, u64::from(day == new_key_day));
            self.send(
                &decryption(day, &name, &new_key, &address),
                u64::from(day >= new_key_day + 2),
            );
        }
    }

    /// Most workdays, in the office or at home, with mistakes and perhaps a week's holiday.
    fn run_person(&mut self, number: u64) {
        let holiday_week = 1 + self.dice.below(8);
        for day in (0..DAYS).filter(|day| day % 7 < 5 && day / 7 != holiday_week) {
            let address = if self.dice.chance(35) { VPN } else { OFFICE };
            for key in ["team", "support"] {
                let entry = decryption(day, &format!("person-{number}"), key, address);
                let count = if self.dice.chance(70) { 1 + self.dice.below(12) } else { 0 };
                self.send(&entry, count);
                self.send(&denied(entry), count / 5);
            }
        }
    }

    /// A weekly batch, a portal with a key for each of 400 tenants, and perhaps a new colleague.
    fn run_jobs(&mut self) {
        let [weekday, first_day] = [self.dice.below(7), self.dice.below(3 * DAYS)];
        for day in 0..DAYS {
            let count = if day % 7 == weekday { 300 + self.dice.below(300) } else { 0 };
            self.send(&decryption(day, "batch", "key-0", "10.0.9.1"), count);
            for _ in 0..30 {
                let popular = 1 + self.dice.below(400);
                let key = format!("tenant-{}", self.dice.below(popular));
                self.send(&decryption(day, "portal", &key, "10.0.1.1"), 1);
            }
            self.send(&decryption(day, "newcomer", "team", OFFICE), u64::from(day >= first_day));
        }
    }

    /// Returns the day, the kind and the principal of the expected finding.
    fn plant(&mut self, kind: UnusualKind) -> (String, UnusualKind, String) {
        let day = 7 + self.dice.below(DAYS - 7);
        let number = self.dice.below(SERVICES);
        let (service, key) = (format!("service-{number}"), format!("key-{number}"));
        let person = format!("person-{}", self.dice.below(PEOPLE));
        let (entry, count) = match kind {
            // A person reads a service's data.
            UnusualKind::FirstUse => (decryption(day, &person, &key, OFFICE), 1),
            // A service's credentials appear outside, or on a desk.
            UnusualKind::NewNetwork => {
                (decryption(day, &service, &key, self.dice.pick(&["203.0.113.7", OFFICE])), 2)
            }
            // A service decrypts the data of 10 to 20 days.
            UnusualKind::DecryptionJump => (
                decryption(day, &service, &key, "10.0.0.1"),
                self.volumes[number as usize] * (10 + self.dice.below(11)),
            ),
            // A person tries a forbidden key again and again.
            UnusualKind::DenialJump => {
                (denied(decryption(day, &person, &key, OFFICE)), 40 + self.dice.below(60))
            }
            UnusualKind::RepeatJump => unreachable!("a scripted month has no request ids"),
            UnusualKind::SignatureJump | UnusualKind::Alert => unreachable!("see `use_limits.rs`"),
        };
        self.send(&entry, count);
        (date(entry.time_ms), kind, entry.principal)
    }
}

#[test]
fn a_first_use_is_no_finding_only_if_most_of_the_team_uses_the_key() {
    for (others, users, findings) in [(5, 3, 0), (5, 2, 1), (4, 2, 1), (2, 2, 0), (1, 1, 1)] {
        let mut usage = Usage::default();
        for number in 0..=others {
            usage.add(&decryption(0, &format!("person-{number}"), "common", OFFICE));
        }
        for number in 1..=users {
            usage.add(&decryption(1, &format!("person-{number}"), "payroll", OFFICE));
        }
        usage.add(&decryption(10, "person-0", "payroll", OFFICE));
        let found = unusual_use(&usage, START_MS, START_MS + 10 * DAY_MS).findings;
        assert_eq!(found.len(), findings, "{users} of {others}: {found:?}");
    }
}

/// The seeds below 2000 are for tuning. `UNUSUAL_SEEDS=2000..2020` runs the held-out seeds.
#[test]
fn three_planted_misuses_are_found_with_at_most_one_false_finding() {
    let seeds = std::env::var("UNUSUAL_SEEDS").unwrap_or("0..4".to_owned());
    let (first, end) = seeds.split_once("..").unwrap();
    let mut failed = Vec::new();
    for seed in first.parse::<u64>().unwrap()..end.parse().unwrap() {
        let mut month = Month::new(seed);
        let planted = [0, 1, 2].map(|at| month.plant(UnusualKind::ALL[(seed as usize + at) % 4]));
        let findings = unusual_use(&month.usage, START_MS, START_MS + (DAYS - 1) * DAY_MS).findings;
        let findings = findings.into_iter().map(|it| (it.day, it.kind, it.principal));
        let (found, others): (Vec<_>, Vec<_>) = findings.partition(|it| planted.contains(it));
        println!("seed {seed}: found {} of 3, false: {others:?}", found.len());
        failed.extend((found.len() < 3 || others.len() > 1).then_some(seed));
    }
    assert!(failed.is_empty(), "seeds {failed:?}");
}
