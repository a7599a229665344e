//! Random cases from a seed. The vocabulary is small, so that statements often match.

use conclave_policy::{Comparison, ConditionKey, Context, Mode, ValueType};
use serde_json::{Value, json};

use crate::case::{ACCOUNT, Case, KEY, OTHER_ACCOUNT};

const ACTIONS: &[&str] = &[
    "kms:Decrypt",
    "kms:Decrypt",
    "kms:Encrypt",
    "kms:GenerateDataKey",
    "kms:ReEncryptFrom",
    "kms:CreateGrant",
    "kms:DescribeKey",
    "kms:TagResource",
    "kms:ScheduleKeyDeletion",
    "kms:CreateAlias",
    "kms:ListKeys",
];
const ACTION_PATTERNS: &[&str] = &[
    "*",
    "kms:*",
    "kms:*",
    "KMS:decrypt",
    "kms:*crypt*",
    "kms:De*",
    "kms:??crypt",
    "kms:*Key",
    "kms:Create*",
    "kms:Sign",
];
const RESOURCES: &[&str] = &[
    "*",
    KEY,
    "arn:aws:kms:*:111111111111:key/*",
    "arn:aws:kms:eu-*:*:*",
    "arn:aws:kms:us-*:*:key/*",
    "arn:aws:kms:eu-west-?:111111111111:key/12*cd",
    "arn:aws:kms:eu-west-1:111111111111:key/1234ABCD",
    "arn:aws:kms:eu-west-1:111111111111:key/9999",
    "arn:aws:kms:*:*:alias/*",
    "arn:aws:kms:*:*:key/${aws:PrincipalTag/key}",
    "arn:aws:kms:*:*:key/${aws:PrincipalTag/key, '1234'}*",
    "arn:aws:kms:*:*:alias/${aws:username}-*",
];
const ALIAS: &str = "arn:aws:kms:eu-west-1:111111111111:alias/uma-1";

const TEXTS: &[&str] = &["red", "red", "Red", "green", "uma", "r*", "r.d", "grün"];
const TEXT_PATTERNS: &[&str] = &[
    "red",
    "RED",
    "green",
    "GRÜN",
    "r*",
    "*e*",
    "?ed",
    "gr?n",
    "r.d",
    "*",
    "r${*}",
    "${?}ed",
    "${aws:username}",
    "${aws:PrincipalTag/team}",
    "${aws:principaltag/TEAM}*",
    "${aws:PrincipalTag/team, 'red'}",
];
const ARNS: &[&str] = &[
    "arn:aws:iam::111111111111:user/uma",
    "arn:aws:iam::222222222222:user/uma",
    "arn:aws:iam::111111111111:role/app",
];
const ARN_PATTERNS: &[&str] = &[
    "arn:aws:iam::111111111111:user/uma",
    "arn:aws:iam::111111111111:user/UMA",
    "arn:aws:iam::*:user/*",
    "arn:aws:iam::2222222222??:*",
    "arn:*:*:*:*:role/a?p",
    "arn:aws:*:*:*:*",
    "arn:aws:logs:*:*:group:*",
    "arn:aws:*:*:group:*",
    "arn:aws:iam::*:user/${aws:username}",
    "arn:aws:iam::*:user/${aws:PrincipalTag/team}",
];
const NUMBERS: &[&str] = &["7", "10", "30", "300"];
const SECONDS: &[&str] = &["1767225599", "1767225600", "1767225601", "1798761600"];
const DATES: &[&str] = &[
    "2026-01-01T00:00:00Z",
    "2026-01-01T02:00:01+02:00",
    "2026-01-01",
    "2026-06-01T12:00:00Z",
    "1767225600",
];
const BOOLS: &[&str] = &["true", "false"];
const ADDRESSES: &[&str] = &["10.1.2.3", "10.1.2.128", "10.200.0.1", "192.0.2.7", "2001:db8::1"];
const NETWORKS: &[&str] = &[
    "10.0.0.0/8",
    "10.1.2.0/25",
    "10.1.2.3/32",
    "192.0.2.7",
    "0.0.0.0/0",
    "2001:db8::/32",
    "2001:db9::/32",
];

/// Condition keys with the values that requests can have.
const KEYS: &[(&str, &[&str])] = &[
    ("aws:PrincipalTag/team", TEXTS),
    ("aws:PrincipalTag/key", &["1234abcd", "9999", "*"]),
    ("aws:ResourceTag/team", TEXTS),
    ("aws:RequestTag/team", TEXTS),
    ("aws:username", &["uma"]),
    ("aws:TagKeys", TEXTS),
    ("kms:EncryptionContext:tenant", TEXTS),
    (
        "kms:EncryptionContext:source",
        &["arn:aws:logs:eu:111111111111:group:a", "arn:aws:iam::111111111111:user/uma", "red"],
    ),
    ("kms:EncryptionContextKeys", TEXTS),
    ("kms:ResourceAliases", TEXTS),
    ("kms:GranteePrincipal", ARNS),
    ("aws:PrincipalArn", ARNS),
    ("aws:MultiFactorAuthAge", NUMBERS),
    ("kms:ScheduleKeyDeletionPendingWindowInDays", NUMBERS),
    ("aws:CurrentTime", SECONDS),
    ("aws:SecureTransport", BOOLS),
    ("aws:MultiFactorAuthPresent", BOOLS),
    ("aws:SourceIp", ADDRESSES),
];

/// Half of the cases hinge on a single condition. The other half combines all elements.
pub(crate) fn generate(seed: u64) -> Case {
    let mut random = Random(seed);
    let mode = random.pick(&[Mode::Strict, Mode::Aws]);
    let account = if mode == Mode::Strict { OTHER_ACCOUNT } else { ACCOUNT };
    let action = random.pick(ACTIONS);
    let resource = match action {
        "kms:ListKeys" => "*",
        "kms:CreateAlias" => ALIAS,
        _ => KEY,
    };
    let mut case = Case { mode, account, action, resource, ..Case::new(&[], &[]) };
    case.context = random.context(&case);
    if random.percent(50) {
        let open = json!({"Effect": "Allow", "Action": "kms:*", "Resource": "*"});
        let mut tested = open.clone();
        tested["Condition"] = random.conditions(1, action);
        let mut statements = vec![tested];
        if random.percent(40) {
            statements[0]["Effect"] = json!("Deny");
            statements.push(open);
        }
        let root = format!("arn:aws:iam::{account}:root");
        let enable = json!({"Effect": "Allow", "Principal": {"AWS": root}, "Action": "kms:*", "Resource": "*"});
        (case.key_policy, case.identity) = (Some(vec![enable]), vec![statements]);
    } else {
        case.key_policy = Some(random.list(3, |random| random.statement(&case, true)));
        if random.percent(90) {
            case.identity =
                random.list(2, |random| random.list(2, |random| random.statement(&case, false)));
        }
    }
    if resource != KEY {
        (case.key_policy, case.resource_account) = (None, account);
    }
    case
}

/// SplitMix64. The sequence never changes with the version of a library.
struct Random(u64);

impl Random {
    fn below(&mut self, bound: usize) -> usize {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        ((mixed ^ (mixed >> 31)) % bound as u64) as usize
    }

    fn percent(&mut self, chance: usize) -> bool {
        self.below(100) < chance
    }

    fn pick<T: Clone>(&mut self, items: &[T]) -> T {
        items[self.below(items.len())].clone()
    }

    fn list<T>(&mut self, length_max: usize, mut item: impl FnMut(&mut Self) -> T) -> Vec<T> {
        (0..=self.below(length_max)).map(|_| item(self)).collect()
    }

    fn context(&mut self, case: &Case) -> Context {
        let mut context = Context::default();
        for (name, values) in KEYS {
            let key = ConditionKey::parse(name).unwrap();
            let length_max = if key.definition().multivalued { 3 } else { 1 };
            let is_key_property =
                matches!(key, ConditionKey::ResourceTag(_) | ConditionKey::ResourceAliases);
            if key.applies_to(case.action)
                && (case.resource == KEY || !is_key_property)
                && self.percent(75)
            {
                context.insert(key, self.list(length_max, |random| random.pick(values).to_owned()));
            }
        }
        context.insert(ConditionKey::Username, vec!["uma".to_owned()]);
        context.insert(
            ConditionKey::PrincipalArn,
            vec![format!("arn:aws:iam::{}:user/uma", case.account)],
        );
        context
    }

    fn statement(&mut self, case: &Case, has_principal: bool) -> Value {
        let is_deny = self.percent(20);
        let mut statement = json!({"Effect": if is_deny { "Deny" } else { "Allow" }});
        if has_principal {
            let name = if is_deny && self.percent(30) { "NotPrincipal" } else { "Principal" };
            statement[name] = json!({"AWS": self.list(2, |random| random.principal(case.account))});
            if name == "Principal" && self.percent(10) {
                statement[name] = json!("*");
            }
        }
        let name = if self.percent(15) { "NotAction" } else { "Action" };
        statement[name] = json!(self.list(3, |random| {
            if random.percent(30) { case.action } else { random.pick(ACTION_PATTERNS) }
        }));
        let name = if self.percent(15) { "NotResource" } else { "Resource" };
        statement[name] = if self.percent(35) {
            json!("*")
        } else {
            json!(self.list(2, |random| random.pick(RESOURCES)))
        };
        if self.percent(40) {
            let count = 1 + self.below(2);
            statement["Condition"] = self.conditions(count, case.action);
        }
        statement
    }

    fn principal(&mut self, account: &str) -> String {
        let account = if self.percent(85) { account } else { self.pick(&[ACCOUNT, OTHER_ACCOUNT]) };
        match self.pick(&[
            "*", "id", "root", "root", "user/uma", "user/uma", "user/ada", "role/app", "role/ops",
        ]) {
            "*" => "*".to_owned(),
            "id" => account.to_owned(),
            name => format!("arn:aws:iam::{account}:{name}"),
        }
    }

    fn conditions(&mut self, count: usize, action: &str) -> Value {
        let mut conditions = json!({});
        for _ in 0..count {
            let comparison = self.pick(Comparison::ALL).name();
            let (key_type, values) = match comparison {
                "Bool" => (Some(ValueType::Bool), BOOLS),
                "Null" => (None, BOOLS),
                name if name.starts_with("String") => (Some(ValueType::Text), TEXT_PATTERNS),
                name if name.starts_with("Numeric") => {
                    (Some(ValueType::Number), &["7", "10", "10.5", "30"][..])
                }
                name if name.starts_with("Date") => (Some(ValueType::Date), DATES),
                name if name.starts_with("Arn") => (Some(ValueType::Arn), ARN_PATTERNS),
                _ => (Some(ValueType::Network), NETWORKS),
            };
            let (name, key) = loop {
                let name = self.pick(KEYS).0;
                let key = ConditionKey::parse(name).unwrap();
                let actual = if name.ends_with(":source") {
                    ValueType::Arn
                } else {
                    key.definition().value_type
                };
                if key_type.is_none_or(|wanted| wanted == actual)
                    && (key.applies_to(action) || self.percent(20))
                {
                    break (name, key);
                }
            };
            let mut operator = comparison.to_owned();
            if comparison != "Null" {
                if key.definition().multivalued || self.percent(15) {
                    operator.insert_str(0, self.pick(&["ForAnyValue:", "ForAllValues:"]));
                }
                if self.percent(20) {
                    operator.push_str("IfExists");
                }
            }
            let name = if self.percent(10) { name.to_uppercase() } else { name.to_owned() };
            conditions[operator][name] = json!(self.list(2, |random| random.pick(values)));
        }
        conditions
    }
}
