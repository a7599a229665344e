// The results of the server's calls; see src/api/mod.rs. Times are milliseconds since the Unix epoch.
// Generated from the Rust types by `CONCLAVE_UPDATE_DOCS=1 cargo test -p conclave-console --lib`.

export interface Results {
  "accounts": Page<Account>;
  "approvals/approve": null;
  "approvals/list": Array<Approval>;
  "approvals/open": Array<Approval>;
  "approvals/reject": null;
  "audit/aliases": AliasesByArn;
  "audit/entry": Entry;
  "audit/list": EntryPage;
  "audit/receipt": VerifiedReceipt;
  "backups": Backups;
  "calendar": CalendarReading;
  "certificates": Page<Certificate>;
  "certificates/revoke": Revocation;
  "certificates/token": TokenFile;
  "command": string;
  "csv": string;
  "drills/abort": null;
  "drills/check": Preflight;
  "drills/list": Array<Drill>;
  "drills/progress": DrillProgress | null;
  "drills/report": PastDrill;
  "drills/start": null;
  "health": Health;
  "keys/alias": null;
  "keys/change": ChangedKey;
  "keys/create": CreatedKey;
  "keys/grant": CreatedGrant;
  "keys/grants": Page<Grant>;
  "keys/list": KeyPage;
  "keys/replicate": CreatedReplica;
  "keys/revoke-grant": null;
  "keys/rights": Rights;
  "keys/set-description": null;
  "keys/set-rotation": null;
  "keys/show": KeyDetails;
  "keys/stored": StoredKeys;
  "keys/tag": null;
  "keys/tombstone": Tombstone;
  "keys/untag": null;
  "keys/use": KeyUse;
  "keys/versions": Versions;
  "links": Array<Link>;
  "names/check": string;
  "nodes/commands": NodeCommands;
  "policies/check": CheckedPolicy;
  "policies/compare": Comparison;
  "policies/replay": Replay;
  "policies/review": PolicyReview;
  "policies/save": null;
  "policies/show": string;
  "principals": Page<Principal>;
  "principals/create": null;
  "principals/keys": UsableKeys;
  "principals/remove": null;
  "principals/set-roles": null;
  "principals/show": PrincipalDetails;
  "roles": Page<Role>;
  "roles/delete": null;
  "roles/distrust": null;
  "roles/policies": Array<Pair>;
  "roles/trust": null;
  "services/create": null;
  "services/keys": KeyChoices;
  "services/list": Array<Service>;
  "services/preview": ServicePreview | null;
  "services/show": ServiceDetails;
  "services/trust": Array<Step>;
  "services/workload": WorkloadSetup;
  "session": Session;
  "team": Team;
}

/**
 * Which requests for an action are allowed.
 */
export type Access = "allowed" | "conditional" | "blocked";

export type AccessCheck = {
  action: string,
  resource: string,
  values: Array<ConditionValue>,
  allowed: boolean,
  explanation: string,
};

/**
 * A further account, as scripts and the console get it.
 */
export type Account = {
  name: string,
  id: string,
  keys: number,
  keys_max: number,
  principals: number,
  created_ms: number,
  suspended_ms: number,
};

/**
 * A principal's right to one action.
 */
export type ActionRight = {
  /**
   * As in policies, without `kms:`.
   */
  action: string,
  /**
   * Whether the policies and grants allow the action.
   */
  access: Access,
  /**
   * For conditional access, the conditions of each route. One route suffices.
   */
  conditions: Array<string>,
};

/**
 * What has recently happened in the domain, for all accounts together.
 */
export type Activity = {
  /**
   * `None` if no node reports.
   */
  traffic: Traffic | null,
  /**
   * Newest first.
   */
  events: Array<Event>,
  /**
   * Earlier events may be missing. `None` if no node reports.
   */
  events_since_ms: number | null,
  /**
   * A sentence about each missing part.
   */
  gaps: Array<string>,
};

export type AliasesByArn = {
  keys: { [key in string]: KeyNames },
  are_hidden: boolean,
  is_cut: boolean,
};

export type Approval = {
  documents: Array<Pair>,
  consequences: Array<string>,
  digest: string,
  token: TokenTerms | null,
  trust: RequestedTrust | null,
  id: string,
  requester: string,
  account: string,
  action: string,
  resources: Array<string>,
  parameters: Array<Pair>,
  encryption_context: Array<Pair>,
  expires_ms: number,
  approved_by: Array<string>,
  needed: number,
  needs_second_person: boolean,
  requires_marks: boolean,
  name_uses: Array<NameUse> | null,
  name_uses_account: string | null,
};

export type Backups = {
  /**
   * The newest verified and failed backups. Null if the person may not read the audit log.
   */
  entries: Array<Entry> | null,
  /**
   * The times of the last verified backups, from the status. Newest first.
   */
  verified_ms: Array<number>,
};

/**
 * The calendar, as scripts and the console get it.
 */
export type Calendar = {
  /**
   * The earliest end first.
   */
  rows: Array<CalendarRow>,
  /**
   * What the rows leave out, and why.
   */
  left_out: Array<string>,
};

export type CalendarReading = {
  calendar: Calendar,
  read_ms: number,
  /**
   * Those that the status does not show.
   */
  problems: Array<Problem>,
  corrections: Array<Correction>,
};

/**
 * A [`Row`] at one time.
 */
export type CalendarRow = {
  kind: string,
  subject: string,
  /**
   * The id of a further account.
   */
  account: string | null,
  title: string,
  serial: string | null,
  is_own: boolean,
  /**
   * `None` if the end has passed at an unknown time.
   */
  end_ms: number | null,
  due_ms: number,
  is_due: boolean,
  has_ended: boolean,
  needs: string,
  next_step: string,
};

export type Certificate = {
  name: string,
  kind: string,
  serial: string,
  state: string,
  not_before_ms: number,
  not_after_ms: number,
  last_use_ms: number,
  token: Enrolment | null,
  has_no_rights: boolean,
  /**
   * Whether its holder has moved on to another certificate.
   */
  is_replaced: boolean,
  /**
   * Null if nothing depends on the certificate.
   */
  row: CalendarRow | null,
};

export type ChangedKey = {
  deletion_ms: number | null,
  erased_by_ms: number | null,
};

export type Check = {
  name: string,
  passed: boolean,
  detail: string,
};

/**
 * The findings for one policy.
 */
export type CheckedPolicy = {
  /**
   * A [`kind_label`], or `policy` for a text that is no JSON.
   */
  kind: string,
  /**
   * The reason why a node would refuse the policy.
   */
  error: string | null,
  /**
   * The statements that cannot mean what their author wrote.
   */
  warnings: Array<string>,
};

export type Comparison = {
  diff: string,
  warnings: Array<string>,
};

export type ConditionValue = {
  key: string,
  values: Array<string>,
};

/**
 * What `doctor` says in place of the status's problems with this code and subject.
 */
export type Correction = {
  code: string,
  subject: string,
  problems: Array<Problem>,
};

export type CreatedGrant = {
  id: string,
  warnings: Array<string>,
};

export type CreatedKey = {
  warnings: Array<string>,
  id: string,
  arn: string,
  aliases: Array<string>,
  state: string,
  stored_keys: number,
  description: string,
  spec: string,
  usage: string,
  origin: string,
  imported: boolean,
  key_store: string | null,
  key_store_objects: Array<StoreObject>,
  created_ms: number,
  deletion_ms: number | null,
  tags: Array<Pair>,
  residency_rules: Array<string>,
  copies: Array<KeyCopy>,
};

export type CreatedReplica = {
  state: string,
  warnings: Array<string>,
};

/**
 * The result of a drill, as the cluster keeps it.
 */
export type Drill = {
  id: string,
  kind: string,
  time: string,
  verdict: string,
  rto_ms: number | null,
  lost_writes: number | null,
  backup_age_ms: number | null,
  report_sha256: string,
  /**
   * Empty if an older version has recorded the drill.
   */
  principal: string,
  /**
   * Of the node that has recorded the drill. Empty for an older version.
   */
  version: string,
};

export type DrillEvent = {
  at_ms: number,
  text: string,
};

export type DrillProgress = {
  is_running: boolean,
  error: string | null,
  report: DrillReport | null,
};

/**
 * A report as `conclave drill` prints or saves it. The console passes that JSON on unchanged.
 */
export type DrillReport = {
  /**
   * Only for a drill that this console has just run.
   */
  html_file?: string,
  id: string,
  kind: string,
  /**
   * The name of the zone or the region that the drill takes away.
   */
  scope: string | null,
  /**
   * The URL of the load balancer through which the canary has called.
   */
  balancer: string | null,
  time: string,
  verdict: Verdict,
  /**
   * The reasons for any verdict but `Succeeded`.
   */
  findings: Array<string>,
  targets: Array<Target>,
  backup: string | null,
  /**
   * The region in which a restore has opened the backup, as the caller has named the region.
   */
  region: string | null,
  rto_ms: number | null,
  rto_target_ms: number,
  acknowledged_writes: number | null,
  lost_writes: number | null,
  backup_age_ms: number | null,
  /**
   * The time up to which a restore has returned every change.
   */
  restorable_until: string | null,
  /**
   * The last completed drill of the same kind.
   */
  previous: Drill | null,
  checks: Array<Check>,
  latency: Array<Latency>,
  events: Array<DrillEvent>,
  spans: Array<Span>,
  /**
   * The start of each interval, and the latency of the slowest call that began in the interval.
   */
  slowest_calls_ms: Array<[number, number]>,
  /**
   * Extends the audited digest of the JSON report to the HTML report.
   */
  html_sha256: string,
  principal: string,
  domain: string,
  /**
   * The id that clients pin, in hexadecimal.
   */
  domain_id: string,
  /**
   * The versions of the nodes, with commas between them during an upgrade.
   */
  version: string,
  command_version: string,
};

/**
 * An enrolment, as scripts and the console get it.
 */
export type Enrolment = {
  name: string,
  roles: Array<string>,
  creator: string | null,
  creator_serial: string | null,
  approvers: Array<string>,
  extended_by: Array<string>,
};

/**
 * An audit entry, as scripts and the console get it.
 */
export type Entry = {
  index: number,
  time_ms: number,
  log_index: number,
  position: number,
  request_id: string,
  retry_of: string,
  principal: string,
  certificate_serial: string,
  access_key_id: string,
  source_address: string,
  node: string,
  region: string,
  action: string,
  resources: Array<string>,
  parameters: Array<Pair>,
  encryption_context: Array<Pair>,
  outcome: string,
  reason: string,
  decided_by: Array<string>,
  roles: Array<string>,
  checks: Array<AccessCheck>,
  approval: SignedApproval | null,
  temporary_roles: Array<Pair>,
};

export type EntryPage = {
  items: Array<Entry>,
  next: string | null,
  hidden: number,
  archived: number,
  notes: Array<string>,
  command: string,
};

export type Erasure = {
  time_ms: number,
  request_id: string,
  receipt_command: string,
};

/**
 * Something that has happened to the cluster.
 */
export type Event = {
  /**
   * When a node noticed it, at most some seconds later.
   */
  time_ms: number,
  /**
   * For programs, and for an icon.
   */
  kind: EventKind,
  /**
   * The node that it is about. Empty for a backup.
   */
  node: string,
  /**
   * A sentence for people.
   */
  text: string,
};

/**
 * The kinds of events that this version knows.
 */
export type EventKind = "started" | "opened" | "sealed" | "elected" | "lost" | "returned" | "backup";

/**
 * The numbers of requests, and their durations within the node.
 */
export type Figures = {
  /**
   * With any outcome.
   */
  requests: number,
  /**
   * Denied, or refused for the caller's fault.
   */
  refused: number,
  /**
   * Beyond a rate limit.
   */
  throttled: number,
  /**
   * Failed for the cluster's fault.
   */
  failed: number,
  /**
   * The median, interpolated within its bucket as in Prometheus. `None` without durations.
   */
  p50_ms: number | null,
  /**
   * The 99th percentile, estimated likewise.
   */
  p99_ms: number | null,
};

/**
 * A group of requests whose decision changes. The details are those of the last request, or of the
 * last successful request.
 */
export type Flip = {
  principal: string,
  action: string,
  resource: string,
  alias: string | null,
  /**
   * The decision with the files.
   */
  allowed: boolean,
  requests: number,
  /**
   * The number of the requests that had succeeded.
   */
  successes: number,
  request_id: string,
  time_ms: number,
  decided_by: Array<string>,
  explanation: string,
};

export type Grant = {
  id: string,
  name: string | null,
  grantee: string,
  retiring: string | null,
  operations: Array<string>,
  context: Array<Pair>,
  context_subset: Array<Pair>,
  created_ms: number,
};

export type Health = {
  domain: string,
  /**
   * Null if the domain has a single account.
   */
  account: string | null,
  /**
   * Such an account sees no links, drills, backups and receipts.
   */
  is_further_account: boolean,
  /**
   * The beginning of the names of the account's principals. Empty in the first account.
   */
  name_prefix: string,
  quotas: Array<Quota>,
  leader: string,
  no_quorum: string | null,
  is_unproven: boolean,
  spare_voters: number | null,
  placement: Placement | null,
  drill_targets: Array<string>,
  backup_ms: number,
  restorable_until_ms: number,
  journal: Journal | null,
  nodes: Array<Member>,
  link_findings: Array<LinkFinding>,
  /**
   * The call `calendar` adds those that need the cluster's records.
   */
  problems: Array<Problem>,
  choices: Array<string>,
  /**
   * Null for a further account, and for an unproven status.
   */
  activity: Activity | null,
};

/**
 * The state of the key journal, as scripts and the console get it.
 */
export type Journal = {
  mode: string,
  all_saved: boolean,
  waiting_keys: number,
  continuous: boolean,
  waiting_changes: number,
  blocked_keys: number,
  waiting_since: string | null,
  last_saved: string | null,
  awaits_backup: boolean,
  repository: string | null,
};

export type Key = {
  id: string,
  arn: string,
  aliases: Array<string>,
  state: string,
  stored_keys: number,
  description: string,
  spec: string,
  usage: string,
  origin: string,
  imported: boolean,
  key_store: string | null,
  key_store_objects: Array<StoreObject>,
  created_ms: number,
  deletion_ms: number | null,
  tags: Array<Pair>,
  residency_rules: Array<string>,
  copies: Array<KeyCopy>,
};

export type KeyChoice = {
  arn: string,
  aliases: Array<string>,
  tags: Array<Pair>,
  actions: Array<string>,
};

export type KeyChoices = {
  items: Array<KeyChoice>,
  notes: Array<string>,
};

export type KeyCopy = {
  domain: string,
  arn: string,
  is_primary: boolean,
};

export type KeyDetails = {
  is_replica: boolean,
  copy_notes: Array<string>,
  grant_operations: Array<string>,
  id: string,
  arn: string,
  aliases: Array<string>,
  state: string,
  stored_keys: number,
  description: string,
  spec: string,
  usage: string,
  origin: string,
  imported: boolean,
  key_store: string | null,
  key_store_objects: Array<StoreObject>,
  created_ms: number,
  deletion_ms: number | null,
  tags: Array<Pair>,
  residency_rules: Array<string>,
  copies: Array<KeyCopy>,
};

export type KeyEffect = {
  arn: string,
  aliases: Array<string>,
  state: string,
  spec: string,
  /**
   * Only the chosen actions that the key supports.
   */
  actions: Array<ActionRight>,
  /**
   * The explanation for the first blocked action.
   */
  obstacle: string | null,
  /**
   * Why the key could not be read.
   */
  unread: string | null,
};

export type KeyNames = {
  id: string,
  aliases: Array<string>,
};

export type KeyPage = {
  items: Array<ListedKey>,
  next: string | null,
  /**
   * The matching keys of all pages, if known.
   */
  total: number | null,
  /**
   * What the page leaves out.
   */
  notes: Array<string>,
  command: string | null,
};

export type KeyUse = {
  rows: Array<UsageRow>,
  entries: number,
  cut_at_ms: number | null,
  notes: Array<string>,
};

/**
 * The canary's calls before, during or after the fault.
 */
export type Latency = {
  phase: string,
  calls: number,
  failed: number,
  p50_ms: number,
  p99_ms: number,
  max_ms: number,
};

/**
 * A limit in a role of the principal, with the uses that count now.
 */
export type Limit = {
  statement: string,
  effect: string,
  uses: number,
  uses_max: number,
};

export type Link = {
  name: string,
  state: string,
  reason: string,
  regions: Array<string>,
};

export type LinkFinding = {
  link: string,
  is_broken: boolean,
  detail: string,
};

/**
 * A key in a listing. The optional fields are absent unless SearchKeys has found the key.
 */
export type ListedKey = {
  /**
   * 0 for a key that was never used in this domain, and null if the person may not know.
   */
  last_use_ms?: number | null,
  has_hidden_tags?: boolean,
  id: string,
  arn: string,
  aliases: Array<string>,
  state: string,
  stored_keys: number,
  description: string,
  spec: string,
  usage: string,
  origin: string,
  imported: boolean,
  key_store: string | null,
  key_store_objects: Array<StoreObject>,
  created_ms: number,
  deletion_ms: number | null,
  tags: Array<Pair>,
  residency_rules: Array<string>,
  copies: Array<KeyCopy>,
};

/**
 * A node. A value that is not known, or that a further account may not see, is 0, empty or null.
 */
export type Member = {
  name: string,
  state: string,
  role: string,
  seal: string,
  region: string,
  zone: string,
  drained: boolean,
  has_quorum: boolean,
  lag_ms: number | null,
  round_trip_us: number | null,
  detail: string,
  hsm_status: string,
  api: string,
  peer: string,
  version: string,
  feature_level: number,
  term: number,
  applied_index: number,
  audit_size: number,
  disk_free_bytes: number,
  disk_size_bytes: number,
  certificate_not_after_ms: number,
  ca_not_after_ms: number,
};

export type NameUse = {
  key_arn: string,
  place: string,
  detail: string,
};

export type NodeCommands = {
  seal: string,
  drain: string,
  undrain: string,
  replace: string,
  remove: string,
};

/**
 * A call, with the route that allows the call.
 */
export type OwnCall = {
  /**
   * As in the audit log.
   */
  action: string,
  /**
   * The role, the tags, the alias or the mode that the call names. Empty if the caller chooses.
   */
  object: string,
  /**
   * The trust, and the statements or the grant.
   */
  through: Array<string>,
  /**
   * Each begins with `if` or `unless`.
   */
  conditions: Array<string>,
};

/**
 * One page of a listing.
 */
export type Page<Item> = {
  items: Array<Item>,
  /**
   * The marker of the next page. Null on the last page.
   */
  next: string | null,
};

/**
 * A named value, such as a tag, a claim or a parameter.
 */
export type Pair = {
  name: string,
  value: string,
};

export type PastDrill = {
  drill: Drill,
  report: DrillReport | null,
  /**
   * Why there is no report.
   */
  problem: string | null,
};

/**
 * The requests of all nodes in one period.
 */
export type Period = {
  /**
   * Cluster time.
   */
  start_ms: number,
  /**
   * With any outcome.
   */
  requests: number,
  /**
   * Denied, or refused for the caller's fault.
   */
  refused: number,
  /**
   * Beyond a rate limit.
   */
  throttled: number,
  /**
   * Failed for the cluster's fault.
   */
  failed: number,
  /**
   * The median, interpolated within its bucket as in Prometheus. `None` without durations.
   */
  p50_ms: number | null,
  /**
   * The 99th percentile, estimated likewise.
   */
  p99_ms: number | null,
};

/**
 * The allowed regions and the survival goal. An absent value is null.
 */
export type Placement = {
  regions: Array<string>,
  survive: string | null,
  home: string | null,
  goal_met: boolean,
  summary: string | null,
  advice: string | null,
};

export type PolicyReview = {
  problems: Array<Problem>,
  choices: Array<string>,
  gap: string | null,
};

/**
 * The checks as `conclave drill --check` prints them.
 */
export type Preflight = Array<Check>;

export type Principal = {
  name: string,
  roles: Array<string>,
  temporary_roles: Array<TemporaryRole>,
  tags: Array<Pair>,
  has_mfa: boolean,
  access_keys: Array<string>,
  created_ms: number,
  /**
   * The creator and the approvers of its token.
   */
  enrolled_by: Array<string>,
  is_marked: boolean,
  /**
   * The start of its suspension; 0: none.
   */
  suspended_ms: number,
  /**
   * Null if the person may not list the certificates.
   */
  sign_in: SignIn | null,
};

export type PrincipalDetails = {
  principal: Principal | null,
  certificates: Array<Certificate> | null,
  has_let_in: Array<string>,
  limits: Array<Limit>,
  /**
   * Null if the domain can make a token instead.
   */
  offline_steps: [Step, Step] | null,
};

/**
 * One problem with its remedy.
 */
export type Problem = {
  /**
   * A stable name for scripts, such as `node-down`.
   */
  code: string,
  /**
   * The affected node or share. Empty for the whole cluster.
   */
  subject: string,
  severity: Severity,
  message: string,
  next_step: string,
  /**
   * The section of the manual with the remedy. A baseline of version 0.3 or older has none.
   */
  runbook: string,
};

export type Progress = {
  text: string,
  /**
   * From 0 to 1, if known.
   */
  fraction: number | null,
};

export type Quota = {
  quota: string,
  used: number,
  max: number,
  is_nearly_used: boolean,
};

/**
 * A route that principals can open for themselves with one call.
 */
export type ReachableRight = {
  /**
   * Named as in [`Right`](super::Right).
   */
  principals: Array<string>,
  /**
   * The call that opens the route.
   */
  call: OwnCall,
  /**
   * The uses after the call, as in policies, without `kms:`.
   */
  actions: Array<string>,
  /**
   * The statements or the grant that then allow the uses. Empty for a use outside this key.
   */
  through: Array<string>,
  /**
   * The conditions of the use. Each begins with `if` or `unless`.
   */
  conditions: Array<string>,
};

/**
 * The report of a replay, as scripts and the console get it.
 */
export type Replay = {
  replayed: number,
  broken: number,
  flips: Array<Flip>,
  limits: Array<WatchReport>,
  unreadable_keys: Array<string>,
  warnings: Array<string>,
};

export type RequestedTrust = {
  name: string,
  subject: string,
};

export type Revocation = {
  revoked_serials: Array<string>,
  deleted_access_keys: Array<string>,
  older_access_keys: Array<string>,
  unconfirmed_nodes: Array<string>,
};

/**
 * A route of a principal.
 */
export type Right = {
  /**
   * A name, `account/ID` for another account, or `oidc/ISSUER/SUBJECT` for a trust, possibly with
   * a final `*`.
   */
  principal: string,
  /**
   * As in policies, without `kms:`.
   */
  actions: Array<string>,
  /**
   * `always`, or `conditional` if the route has conditions.
   */
  access: string,
  /**
   * The trust, and the statements or the grant, which are needed together.
   */
  through: Array<string>,
  /**
   * Each begins with `if` or `unless`.
   */
  conditions: Array<string>,
  /**
   * The end of the temporary role that the route needs.
   */
  until_ms: number | null,
};

/**
 * Everybody who can use a key now or after one call of their own, or can let others use the key.
 */
export type Rights = {
  /**
   * The ARN.
   */
  key: string,
  /**
   * The cryptographic actions that the key supports.
   */
  uses: Array<string>,
  /**
   * By principal.
   */
  rights: Array<Right>,
  /**
   * The further routes that principals can open for themselves.
   */
  after_one_call: Array<ReachableRight>,
  /**
   * The principals who can change the roles or tags of others, or add principals.
   */
  administrators: Array<string>,
  /**
   * Whether the caller could read all inputs.
   */
  complete: boolean,
  /**
   * The limits of the answer.
   */
  notes: Array<string>,
};

export type Role = {
  name: string,
  description: string,
  built_in: boolean,
  policies: Array<string>,
  trusted_subjects: Array<string>,
};

export type Service = {
  name: string,
  kind: ServiceKind,
  roles: Array<ServiceRole>,
  /**
   * Null unless it is a principal, and the person may list the certificates.
   */
  sign_in: SignIn | null,
};

export type ServiceDetails = {
  policies: Array<string>,
  can_enrol: boolean,
  holders: Array<string>,
  steps: Array<Step>,
  issuers: Array<string>,
  trusts: Array<Trust>,
  workload_step: Step,
  effects: Array<KeyEffect> | null,
};

export type ServiceKind = "principal" | "workload" | "role";

export type ServicePreview = {
  effects: Array<KeyEffect>,
  present_roles: Array<string> | null,
};

export type ServiceRole = {
  name: string,
  /**
   * Whether the console has made the role, which then has the page of a service.
   */
  has_page: boolean,
  /**
   * Null unless its policy is as the console has written it.
   */
  actions: Array<string> | null,
};

export type Session = {
  is_team: boolean,
  principal: string,
  /**
   * For each action, whether this console can perform it.
   */
  actions: { [name in keyof Results]?: boolean },
  domains: Array<string>,
  built_in_roles: Array<string>,
  version: string,
};

export type Severity = "failure" | "warning";

/**
 * Whether a principal can reach the cluster.
 */
export type SignIn = {
  state: SignInState,
  /**
   * The end of its last certificate, if known.
   */
  until_ms: number | null,
  /**
   * The end of a replaced certificate that still works, although the present one does not.
   */
  replaced_until_ms: number | null,
  /**
   * The due rows of its certificates and access keys.
   */
  due: Array<CalendarRow>,
};

export type SignInState = "certificate" | "access-key" | "unseen" | "locked-out";

export type Signature = {
  approver: string,
  certificate: string,
  signature: string,
};

export type SignedApproval = {
  statement: string,
  signatures: Array<Signature>,
};

/**
 * An outage of a target, or a step of a restore.
 */
export type Span = {
  label: string,
  from_ms: number,
  to_ms: number,
};

/**
 * Lines for one shell.
 */
export type Step = {
  /**
   * Who runs the lines, and where.
   */
  label: string,
  lines: string,
};

/**
 * An object in a key store.
 */
export type StoreObject = {
  /**
   * The name of the store, a dot, and the object's own name.
   */
  label: string,
  /**
   * 64 hex digits.
   */
  fingerprint: string,
  /**
   * Otherwise it is an HMAC secret.
   */
  is_pair: boolean,
  /**
   * What the token has claimed when the object came into use, such as `extractable`.
   */
  weaknesses: Array<string>,
};

export type StoredKey = {
  id: string,
  name: string,
  external_id: string,
  last_read_ms: number,
  type: string,
  state: string,
  created_ms: number,
};

export type StoredKeys = {
  items: Array<StoredKey>,
  has_more: boolean,
};

export type Target = {
  name: string,
  fault: string,
};

export type Team = {
  people: Array<Principal> | null,
  services: Array<Service> | null,
  may_read_audit: boolean,
};

export type TemporaryRole = {
  role: string,
  until_ms: number,
};

export type TokenFile = {
  file: string,
  not_after_ms: number,
};

export type TokenTerms = {
  name: string,
  roles: Array<string>,
  replace: boolean,
  lifetime_seconds: number,
};

export type Tombstone = {
  arn: string,
  destroyed_ms: number,
  erased_by_ms: number | null,
  erasure: Erasure | null,
  outside: Array<string>,
  key_store_objects: Array<StoreObject>,
  unswept_members: Array<string>,
  obstacles: Array<string>,
};

/**
 * The requests of a span of time. A client's retry counts as another request.
 */
export type Traffic = {
  /**
   * The start of the first period.
   */
  from_ms: number,
  /**
   * The newest sample, which lies within the last period.
   */
  until_ms: number,
  /**
   * The length of each period.
   */
  period_ms: number,
  /**
   * Oldest first, including idle periods.
   */
  periods: Array<Period>,
  /**
   * Of all periods and nodes.
   */
  total: Figures,
  /**
   * Of all periods, for each node that reports.
   */
  nodes: { [key in string]: Figures },
};

export type Trust = {
  issuer: string,
  subject: string,
  claims: Array<Pair>,
};

export type UsableKey = {
  arn: string,
  aliases: Array<string>,
  state: string,
  actions: Array<ActionRight>,
};

export type UsableKeys = {
  items: Array<UsableKey>,
  next: string | null,
  examined: number,
  unread: number,
  further_named: number,
  is_listed: boolean,
};

/**
 * The number of like requests on a day.
 */
export type UsageRow = {
  day: string,
  principal: string,
  /**
   * An ARN, or empty. A request with two keys counts for both.
   */
  key: string,
  action: string,
  outcome: string,
  count: number,
  /**
   * The further attempts of these requests, each with an entry of its own.
   */
  repeats: number,
};

/**
 * The outcome of a drill. Of several findings, the later variant decides.
 */
export type Verdict = "succeeded" | "blocked" | "interrupted" | "failed";

export type VerifiedReceipt = {
  receipt: string,
  origin: string,
  size: number,
};

export type Version = {
  id: string | null,
  state: string | null,
  rotated_ms: number | null,
  cause: string | null,
};

export type Versions = {
  period_days: number | null,
  next_ms: number | null,
  versions: Array<Version>,
};

/**
 * What a limit or an alert would have done.
 */
export type WatchReport = {
  statement: string,
  /**
   * The ARN of the key, for a statement of a key policy.
   */
  key: string | null,
  effect: string,
  /**
   * `None` for an alert without a limit.
   */
  uses_max: number | null,
  /**
   * The highest count, and the principal whose request has brought it about.
   */
  highest_uses: number,
  highest_principal: string,
  /**
   * The requests that the statement denies or reports.
   */
  requests: number,
};

export type WorkloadSetup = {
  rule: string,
  subject_prefix: string | null,
  pod: string | null,
};
