// The results of the server's calls; see src/api/mod.rs. Times are milliseconds since the Unix epoch.

export interface Results {
  session: Session;
  command: string;
  csv: string;
  health: Health;
  "nodes/commands": Record<"drain" | "undrain" | "replace" | "remove" | "seal", string>;
  links: Link[];
  "policies/review": { problems: Problem[]; gap: string | null };
  "keys/list": Page<ListedKey> & { total: number | null; notes: string[]; command: string | null };
  "keys/show": KeyDetails;
  "keys/grants": Page<Grant>;
  "keys/versions": { period_days: number | null; next_ms: number | null; versions: Version[] };
  "keys/stored": { items: StoredKey[]; has_more: boolean };
  "keys/use": { rows: UsageRow[]; entries: number; cut_at_ms: number | null; notes: string[] };
  "keys/rights": { rights: Right[]; after_one_call: ReachableRight[]; notes: string[] };
  "keys/create": Key & { warnings: string[] };
  "keys/change": null;
  "keys/set-rotation": null;
  "keys/tag": null;
  "keys/untag": null;
  "keys/set-description": null;
  "keys/alias": null;
  "keys/grant": { id: string; warnings: string[] };
  "keys/revoke-grant": null;
  "keys/replicate": { state: string; warnings: string[] };
  principals: Page<Principal>;
  "principals/show": {
    principal: Principal | null;
    certificates: Certificate[] | null;
    has_let_in: string[];
    /** Null if the domain can make a token instead. */
    offline_steps: Step[] | null;
  };
  "principals/keys": Page<UsableKey> & { examined: number; unread: number; further_named: number; is_listed: boolean };
  "principals/create": null;
  "principals/set-roles": null;
  "principals/remove": null;
  roles: Page<Role>;
  "roles/policies": Pair[];
  "roles/delete": null;
  "roles/trust": null;
  "roles/distrust": null;
  certificates: Page<Certificate>;
  "certificates/token": { file: string; not_after_ms: number };
  "certificates/revoke": {
    revoked_serials: string[];
    deleted_access_keys: string[];
    older_access_keys: string[];
    unconfirmed_nodes: string[];
  };
  accounts: Page<Account>;
  "services/list": { name: string; holders: string[]; trusts: Trust[]; actions: string[] | null }[];
  "services/keys": { items: KeyChoice[]; notes: string[] };
  /** Null if the service exists. */
  "services/preview": { effects: KeyEffect[]; present_roles: string[] | null } | null;
  "services/create": null;
  "services/show": {
    policies: string[];
    effects: KeyEffect[] | null;
    can_enrol: boolean;
    holders: string[];
    steps: Step[];
    issuers: string[];
    trusts: Trust[];
    workload_step: Step;
  };
  "services/trust": Step[];
  "services/workload": { rule: string; subject_prefix: string | null; pod: string | null };
  "names/check": string;
  team: { services: { name: string; roles: string[]; is_principal: boolean }[] | null; may_read_audit: boolean };
  "policies/show": string;
  "policies/check": { error: string | null; warnings: string[] };
  "policies/compare": { diff: string; warnings: string[] };
  "policies/replay": Replay;
  "policies/save": null;
  "approvals/list": Approval[];
  "approvals/open": Approval[];
  "approvals/approve": null;
  "approvals/reject": null;
  "audit/list": Page<Entry> & { hidden: number; archived: number; notes: string[]; command: string };
  "audit/aliases": { keys: Record<string, { id: string; aliases: string[] }>; are_hidden: boolean; is_cut: boolean };
  "audit/entry": Entry;
  "audit/receipt": { receipt: string; origin: string; size: number };
  "drills/list": Drill[];
  "drills/report": { drill: Drill; report: DrillReport | null; problem: string | null };
  "drills/check": Check[];
  "drills/start": null;
  "drills/progress": DrillProgress | null;
  "drills/abort": null;
  backups: Entry[];
}

export type Page<Item> = { items: Item[]; next: string | null };
export type Pair = { name: string; value: string };
export type Progress = { text: string; fraction: number | null };
export type Session = {
  is_team: boolean;
  principal: string;
  /** For each row of src/api/table.rs, whether this console can perform the action. */
  actions: Partial<Record<keyof Results, boolean>>;
  domains: string[];
  built_in_roles: string[];
  version: string;
};
export type Problem = {
  code: string;
  /** For a problem of one node, the first word is its name. */
  subject: string;
  severity: "failure" | "warning";
  message: string;
  next_step: string;
  runbook: string;
};

export interface Health {
  domain: string;
  /** Null if the domain has a single account. */
  account: string | null;
  /** Such an account sees no links, drills, backups and receipts. */
  is_further_account: boolean;
  /** The beginning of the names of its principals. Empty in the first account. */
  name_prefix: string;
  quotas: { quota: string; used: number; max: number; is_nearly_used: boolean }[];
  leader: string;
  no_quorum: string | null;
  is_unproven: boolean;
  spare_voters: number | null;
  placement: { survive: string | null; home: string | null; goal_met: boolean; summary: string | null } | null;
  drill_targets: string[];
  backup_ms: number;
  restorable_until_ms: number;
  journal: { mode: string; waiting_keys: number; waiting_changes: number; awaits_backup: boolean } | null;
  nodes: Member[];
  link_findings: { link: string; is_broken: boolean; detail: string }[];
  problems: Problem[];
  /** Null for a further account, and for an unproven status. */
  activity: Activity | null;
}

export interface Activity {
  traffic: Traffic | null;
  events: { time_ms: number; kind: string; node: string; text: string }[];
  events_since_ms: number | null;
  gaps: string[];
}

export interface Traffic {
  from_ms: number;
  until_ms: number;
  period_ms: number;
  /** Oldest first. The last period is still running. */
  periods: (Figures & { start_ms: number })[];
  total: Figures;
  nodes: Record<string, Figures>;
}

export interface Figures {
  requests: number;
  refused: number;
  throttled: number;
  failed: number;
  p50_ms: number | null;
  p99_ms: number | null;
}

/** A value that is not known, or that a further account may not see, is 0, empty or null. */
export interface Member {
  name: string;
  state: string;
  role: string;
  seal: string;
  region: string;
  zone: string;
  drained: boolean;
  has_quorum: boolean;
  lag_ms: number | null;
  round_trip_us: number | null;
  detail: string;
  hsm_status: string;
  api: string;
  peer: string;
  version: string;
  feature_level: number;
  term: number;
  applied_index: number;
  audit_size: number;
  disk_free_bytes: number;
  disk_size_bytes: number;
  certificate_not_after_ms: number;
  ca_not_after_ms: number;
}

export type Link = { name: string; state: string; reason: string; regions: string[] };

export interface Key {
  id: string;
  arn: string;
  aliases: string[];
  state: string;
  description: string;
  spec: string;
  usage: string;
  origin: string;
  imported: boolean;
  stored_keys: number;
  created_ms: number;
  deletion_ms: number | null;
  tags: Pair[];
  residency_rules: string[];
  copies: { domain: string; arn: string; is_primary: boolean }[];
}

export interface ListedKey extends Key {
  /** 0 for a key that was never used in this domain. No number if the use is unknown. */
  last_use_ms?: number | null;
  has_hidden_tags?: boolean;
}

export interface KeyDetails extends Key {
  is_replica: boolean;
  copy_notes: string[];
  grant_operations: string[];
}

export interface Grant {
  id: string;
  name: string | null;
  grantee: string;
  retiring: string | null;
  operations: string[];
  context: Pair[];
  context_subset: Pair[];
  created_ms: number;
}

export type Version = { id: string | null; state: string | null; rotated_ms: number | null; cause: string | null };
export interface StoredKey {
  id: string;
  external_id: string;
  name: string;
  type: string;
  state: string;
  created_ms: number;
  last_read_ms: number;
}
export type UsageRow = {
  day: string;
  principal: string;
  action: string;
  outcome: string;
  count: number;
  repeats: number;
};
export type Right = {
  principal: string;
  actions: string[];
  access: string;
  through: string[];
  conditions: string[];
  until_ms: number | null;
};
export type ReachableRight = {
  principals: string[];
  call: { action: string; object: string; through: string[]; conditions: string[] };
  actions: string[];
  through: string[];
  conditions: string[];
};
export type Role = {
  name: string;
  description: string;
  built_in: boolean;
  policies: string[];
  trusted_subjects: string[];
};

export interface Principal {
  name: string;
  roles: string[];
  temporary_roles: { role: string; until_ms: number }[];
  tags: Pair[];
  has_mfa: boolean;
  access_keys: string[];
  created_ms: number;
  /** The creator and the approvers of its token. */
  enrolled_by: string[];
}

export type Account = {
  name: string;
  id: string;
  keys: number;
  keys_max: number;
  principals: number;
  created_ms: number;
  suspended_ms: number;
};
export type Trust = { issuer: string; subject: string; claims: Pair[] };
export type Step = { label: string; lines: string };
export type TokenTerms = { name: string; roles: string[]; replace: boolean; lifetime_seconds: number };
export type KeyChoice = { arn: string; aliases: string[]; tags: Pair[]; actions: string[] };
export type ActionRight = { action: string; access: "allowed" | "conditional" | "blocked"; conditions: string[] };
export type UsableKey = { arn: string; aliases: string[]; state: string; actions: ActionRight[] };
export type KeyEffect = UsableKey & { obstacle: string | null; unread: string | null };

export interface Certificate {
  name: string;
  kind: string;
  serial: string;
  state: string;
  not_before_ms: number;
  not_after_ms: number;
  last_use_ms: number;
  token: { roles: string[]; creator: string | null } | null;
}

export interface Replay {
  replayed: number;
  broken: number;
  flips: {
    principal: string;
    action: string;
    resource: string;
    allowed: boolean;
    requests: number;
    explanation: string;
    decided_by: string[];
  }[];
  unreadable_keys: string[];
  warnings: string[];
}

export interface Approval {
  id: string;
  digest: string;
  requester: string;
  account: string;
  action: string;
  resources: string[];
  parameters: Pair[];
  encryption_context: Pair[];
  documents: Pair[];
  expires_ms: number;
  approved_by: string[];
  needed: number;
  needs_second_person: boolean;
  requires_marks: boolean;
  consequences: string[];
  token: TokenTerms | null;
  trust: { name: string; subject: string } | null;
}

export interface Entry {
  index: number;
  time_ms: number;
  request_id: string;
  principal: string;
  roles: string[];
  temporary_roles: Pair[];
  certificate_serial: string;
  access_key_id: string;
  source_address: string;
  node: string;
  region: string;
  action: string;
  resources: string[];
  parameters: Pair[];
  encryption_context: Pair[];
  outcome: string;
  reason: string;
  decided_by: string[];
  approval: { signatures: { approver: string }[] } | null;
  checks: {
    action: string;
    resource: string;
    allowed: boolean;
    explanation: string;
    values: { key: string; values: string[] }[];
  }[];
}

export type Check = { name: string; passed: boolean; detail: string };

export interface Drill {
  id: string;
  kind: string;
  time: string;
  verdict: string;
  rto_ms: number | null;
  lost_writes: number | null;
  backup_age_ms: number | null;
  principal: string;
  /** Empty until the drill has recorded its report. */
  report_sha256: string;
}

export interface DrillReport extends Omit<Drill, "report_sha256"> {
  targets: { name: string; fault: string }[];
  backup: string | null;
  checks: Check[];
  latency: { phase: string; calls: number; failed: number; p50_ms: number; p99_ms: number; max_ms: number }[];
  spans: { label: string; from_ms: number; to_ms: number }[];
  rto_target_ms: number;
  findings: string[];
  events: { at_ms: number; text: string }[];
  slowest_calls_ms: [number, number][];
  /** Only for a drill that this console has just run. */
  html_file?: string;
}

export type DrillProgress = { is_running: boolean; error: string | null; report: DrillReport | null };
