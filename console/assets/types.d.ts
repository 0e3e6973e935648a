// Types for `tsc --checkJs`: what pages are made of, and the JSON of `console/src/`. Browsers never load this file.

type Attributes = Record<string, unknown>;
interface Described { tag: string; attributes: Attributes; children: Leaf[] }
type Leaf = Described | string | number;
type Child = Leaf | null | undefined | false | Child[];
type Params = Record<string, string | number | boolean | null | undefined>;
type Level = "good" | "warn" | "bad" | "plain";

/** What a page is drawn with. */
interface Context {
  page: string;
  params: URLSearchParams;
  /** Ends when the address changes. */
  signal: AbortSignal;
  redraw(): void;
  /** Changes parameters of the address; `null` takes one out. */
  change(params: Params, isTyped?: boolean): void;
}

type Tab = [page: string, title: string, params?: Params];

interface Frame {
  title: string;
  /** The section, if the page is not one itself. */
  within?: string;
  /** The name of what the page shows, if its address has one. */
  subject?(params: URLSearchParams): string;
  tabs?(params: URLSearchParams): Tab[];
  /** Buttons beside the heading, shown where changes are allowed. */
  actions?(params: URLSearchParams): Child;
}

/** A page whose data are asked for again and again. */
interface DataPage<Data> extends Frame {
  from(params: URLSearchParams): string;
  /** What to show after a new answer, if not just that. */
  merge?(before: Data, now: Data): Data;
  view(data: Data | null, context: Context, error: import("./api.js").Refusal | null): Child;
  /** Whether `view` also shows an error of the first request. */
  showsErrors?: boolean;
}

/** A page that reads by itself, and returns what draws it. */
interface OwnPage extends Frame { open(context: Context): () => Child }

type Page = DataPage<any> | OwnPage;

interface Column<Row> {
  /** For `sort=`; a column without one can't be sorted by. */
  name?: string;
  label: string;
  show(row: Row, params: URLSearchParams): Child;
  /** Leaves the column out unless a row has something for it. */
  has?(row: Row): boolean;
  number?: boolean;
  /** 1 is left out on phones, 2 on tablets, too. */
  wide?: 1 | 2;
  width?: "short" | "middle" | "long" | "room" | "rate" | "why" | "reason";
}

type Fact = [name: string, value: Child];

interface List<Row, About = null> extends Frame {
  from(params: URLSearchParams): string;
  filter?: string;
  thing: string;
  empty(): Child;
  facts?(about: About): (Fact | false)[];
  more?(about: About): Child;
  groups?: RowGroups<Row>;
  key(row: Row): string | number;
  columns: Column<Row>[];
}

/** Headings between the rows of a list in its default order. There are none unless some row has a group. */
interface RowGroups<Row> {
  of(row: Row): string | null;
  heading(name: string | null): Child;
}

interface ListData<Row, About = null> {
  about: About;
  incomplete: string | null;
  hidden: { message: string; command: string } | null;
  total: number;
  matching: number;
  page: number;
  rows: Row[];
}

type Values = Record<string, string>;

interface Field {
  name: string;
  label: string;
  type?: "number" | "datetime-local" | "checkbox" | "textarea";
  options?: Record<string, string>;
  placeholder?: string;
  hint?: string;
  required?: boolean;
  min?: number;
  /** A major and a minor field share a row. */
  width?: "major" | "minor";
}

/** The form of a change. */
interface ChangeForm {
  /** As in `/api/changes/KIND`. */
  kind: string;
  title: string;
  /** The label of the button that makes the change. */
  action: string;
  isDangerous?: boolean;
  values?: Values;
  fields(values: Values): (Field | false)[];
  /** Throws an `Error` for values that make no request. */
  request(values: Values): object;
  /** The address to show after the change. */
  next?(values: Values): string;
  /** For the old offsets. */
  fileName?: string;
}

interface SubjectRow { name: string; latest: { version: number; id: number; schema_type: string } | null }

interface SubjectData {
  versions: { version: number; deleted: boolean }[];
  version: number;
  id: number;
  schema_type: string;
  text: string;
  references: { name: string; subject: string; version: number }[];
  metadata: object | null;
  rule_set: object | null;
  compatibility: string | null;
  diff: string | null;
}

interface ChangeReport {
  summary: string;
  warnings: string[];
  table: string[][];
  command: string;
  topic_id: string | null;
  old_offsets: string | null;
  /** The next request repeats it, until the change is complete. */
  progress: object | null;
}

interface NodeData { id: number; cluster: Outline | null }
interface Outline {
  id: string;
  name: string | null;
  user: string | null;
  can_log_out: boolean;
  token: string | null;
  server: string;
  has_controller: boolean;
  stale_ms: number | null;
  brokers: { id: number; lost: boolean; silent: boolean; drained: boolean; console: string | null }[];
}

interface Count { all: number; healthy: number }
interface Problem { kind: string; what: string; remedy: string; refuses_requests: boolean }
interface Health {
  state: "healthy" | "reduced-redundancy" | "slow" | "requests-refused" | "unknown";
  clients: string;
  redundancy: string;
  racks: { summary: string; racks: { name: string; may_fail: boolean | null; reason: string | null }[] } | null;
  controllers: Count | null;
  brokers: Count | null;
  partitions: Count | null;
  log_directories: Count | null;
  moving_partitions: number;
  healing: HealingData | null;
  problems: Problem[];
  warnings: Problem[];
}

/** Per second. Histories are of the last ten minutes, oldest first. */
interface Traffic {
  written_bytes: number;
  read_bytes: number;
  written_records: number;
  read_records: number;
  written_history?: number[];
  read_history?: number[];
}
interface Rated { traffic: Traffic | null }

interface OverviewData {
  total: Traffic | null;
  brokers: (Traffic & { broker: number })[];
  topics: (Traffic & { topic: string })[];
  clients: (Traffic & { principal: string; client_id: string; host: string })[];
  groups: { group: string; lag: number; lag_ms: number; is_lag_time_unknown: boolean; reason: string | null; trend: string; trend_text: string }[];
  disks: { broker: number; path: string; has_failed: boolean; total_bytes: number; free_bytes: number; full_in_seconds: number | null }[] | null;
  certificates: { node: number; listener: string; expires_in_seconds: number }[];
  missing_brokers: number[];
  is_partial: boolean;
}

interface TopicRow extends Rated {
  name: string;
  internal: boolean;
  partition_count: number;
  replication_factor: number;
  size_bytes: number | null;
  not_in_sync: number;
  leaderless: number;
  arriving: number;
}
interface Schedule { waiting: number; next_due_ms: number | null; last_due_ms: number | null; refused: number; hold: string | null; is_complete: boolean }

interface TopicAbout extends Rated {
  schedule: Schedule | null;
  remote: RemoteTotals | null;
  replication_factor: number;
  min_insync_replicas: number | null;
  min_insync_racks: number | null;
  configs: Record<string, string>;
  size_bytes: number | null;
  records: number | null;
}
interface DeletedRow { name: string; topic_id: string; partition_count: number; deleted_at_ms: number | null; time_left_ms: number; is_name_taken: boolean }
interface RemoteTotals { segments: number; bytes: number; unsaved_bytes: number; unsaved_age_ms: number }
interface PartitionRow {
  partition: number;
  leader: number | null;
  replicas: number[];
  behind: number[];
  arriving: number[];
  damaged: { broker: number; what: string }[];
  log_start_offset: number | null;
  local_log_start_offset: number | null;
  remote_end_offset: number | null;
  high_watermark: number | null;
  records: number | null;
  size_bytes: number | null;
}

type ConfigOwner = { topic: string } | { broker: number };
interface ConfigRow {
  name: string;
  value: string | null;
  source: string;
  own: boolean;
  read_only: boolean;
  without_effect: boolean;
  documentation: string;
}

interface Lag { lag: number | null; lag_ms: number | null; lag_reason: string | null; trend?: string | null }
interface GroupRow extends Lag { group: string; type: string; state: string; coordinator: number; members: number | null }
interface QueueTotals { in_progress: number; delayed: number; given_up: number; attempts: number; rejections: number; expiries: number; blocked: string | null }
interface GroupAbout extends GroupRow { protocol: string; queue: QueueTotals | null }
interface DeadLetterRow { id: string; timestamp_ms: number; topic: string; partition: number; offset: number; key: string | null; attempts: number; reason: string }
interface DeadLetterData extends DeadLetterRow { record: RecordRow | null; record_error: string | null }
interface GroupPartitionRow extends Lag {
  topic: string;
  partition: number;
  committed_offset: number | null;
  log_end_offset: number | null;
  member: string | null;
}
interface MemberRow { member: string; instance: string | null; client: string; host: string; partition_count: number }

interface Room { failed: boolean; free_bytes: number; disk_bytes: number; min_free_bytes: number }
interface Directory extends Room { path: string; log_bytes: number }
interface BrokerRow extends Rated {
  id: number;
  state: string;
  cordoned: boolean;
  drained: boolean;
  rack: string | null;
  address: string;
  leaders: number;
  replicas: number;
  not_in_sync: number;
  arriving: number;
  disk: Directory | null;
}
interface RemoteRequests { kind: string; requests: number; errors: number; bytes: number }
interface BrokerAbout extends BrokerRow { endpoints: { name: string; address: string }[]; directories: Directory[] | null; remote_requests: RemoteRequests[] }
interface ReplicaRow { topic: string; partition: number; role: string; not_in_sync: number; arriving: boolean; size_bytes: number | null }

interface MoveRow {
  repair: string | null;
  topic: string;
  partition: number;
  from: number[];
  to: number[];
  awaited: { broker: number; copied_bytes: number | null }[];
  obstacles: string;
  size_bytes: number | null;
  left_bytes: number | null;
}
interface MovesAbout { left_bytes: number; held_up: number }

interface Repair {
  kind: string;
  node: number | null;
  state: string;
  needs_operator: boolean;
  description: string;
  replicas: number;
  bytes: number | null;
  starts_in_ms: number | null;
  ends_in_ms: number | null;
}
interface EndedRepair { kind: string; node: number | null; complete: boolean; replicas: number; duration_ms: number; ended_at_ms: number | null }
interface HealingData { mode: string; repairs: Repair[]; recent: EndedRepair[] }

interface MirroredTopicRow {
  mirror: string; name: string; state: string; reason: string;
  lag: number | null; lag_ms: number | null; last_contact_ms: number | null;
}
interface MirroredGroupRow { mirror: string; name: string; state: string; reason: string; can_move: boolean }
interface MirrorsAbout { problems: string[]; warnings: string[] }

interface ControllerRow { id: number; role: string; directory: string; log_end_offset: number | null; lag: number | null; address: string; silence: string | null }
interface QuorumAbout { leader: number | null; epoch: number; high_watermark: number }

interface TransactionRow { id: string; state: string; open_ms: number | null; partition_count: number; producer_id: number; producer_epoch: number; coordinator: number }
interface TransactionAbout extends TransactionRow { timeout_ms: number }
interface TransactionPartitionRow { topic: string; partition: number; marker: string | null; readers_wait_at: number | null }

type Content = { bytes: number; cut?: boolean; times?: Record<number, string> } & ({ text: string; base64?: undefined } | { base64: string });
/** A key or a value. */
type PartContent = Content & { format: string; schema_id: string | null; error: string | null; warning?: string; stored_bytes: number; stored_base64?: string };
type Feed = import("./record-feed.js").RecordFeed;
/** What a search highlights. `fields` are paths. */
interface Marks { key?: RegExp | null; value?: RegExp | null; headers?: RegExp | null; headerNames?: string[]; fields?: string[] }
interface RecordRow {
  /** Of a hit. */
  topic?: string;
  partition: number;
  offset: number;
  timestamp_ms: number | null;
  key: PartContent | null;
  value: PartContent | null;
  fields: (Content | null)[];
  omitted_headers: number;
  headers: { key: string; value: Content | null }[];
}
interface FeedData { records: RecordRow[]; more: string | null; tail: string; offsets_left: number }
interface RecordsData extends FeedData {
  looked_at: number;
  key_partition: number | null;
  unread: { partition: number; why: string }[];
  end: number;
}
interface SearchData extends FeedData {
  searched_offsets: number;
  remarks: string[];
}

interface ClientConnectionRow {
  client_id: string; principal: string; host: string; port: number; broker: number;
  metric_count: number | null; pushed_ms_ago: number | null; software: string | null; instance_id: string | null;
}
interface MetricRow { name: string; labels: string; value: number }
