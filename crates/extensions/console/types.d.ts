// The vendored libraries, and the JSON that `src/api` sends. Keys and values are in base64.

import type * as diff from "diff";
import type plot from "uplot";

declare global {
  const Diff: typeof diff;
  const uPlot: typeof plot;

  interface Session {
    auth_enabled: boolean;
    is_signed_in: boolean;
    user: string | null;
    /** The common name of the client certificate, which may be empty; `null` without one. */
    certificate: string | null;
    is_root: boolean;
    allows_edits: boolean;
    /** Set by `etcdctl console`. */
    is_proxied?: boolean;
  }

  /** What a page gets from the router. `signal` aborts when the user leaves the page. */
  interface PageContext {
    session: Session;
    /** Its values are raw strings. */
    params: URLSearchParams;
    signal: AbortSignal;
  }

  interface Member {
    id: string;
    name: string;
    client_urls: string[];
    is_local: boolean;
    is_leader: boolean;
    is_learner: boolean;
    is_stele: boolean;
    version: string | null;
    lag: number | null;
    size: number | null;
    in_use: number | null;
  }

  interface Finding {
    severity: "critical" | "warning" | "note";
    title: string;
    evidence: string;
    advice: string;
    command: string;
    otherwise: { advice: string; command: string } | null;
  }

  interface Sample {
    time: number;
    requests: number;
    p50: number | null;
    p99: number | null;
    sync_mean: number | null;
    sync_p99: number | null;
    peer_min: number | null;
    peer_max: number | null;
    size: number;
    in_use: number;
  }

  interface Limit {
    prefix: string;
    keys: number;
    max_keys: number;
    bytes: number;
    max_bytes: number;
    share: number;
    is_enforced: boolean;
    is_partial: boolean;
  }

  interface Overview {
    cluster_id: string;
    cluster_version: string;
    stele_version: string;
    stele_commit: string;
    term: number;
    revision: number;
    compacted: number;
    size: number;
    in_use: number;
    quota: number;
    alarms: string[];
    backup: {
      is_enabled: boolean;
      has_error: boolean;
      age_micros: number | null;
      revision: number;
    } | null;
    members: Member[];
    limits: Limit[];
    findings: Finding[];
    unchecked: string[];
    samples: Sample[];
  }

  interface Usage {
    keys: number;
    bytes: number;
    history_bytes: number;
  }

  interface Child {
    name: string;
    is_prefix: boolean;
    usage: Usage;
  }

  interface Listing {
    total: Usage;
    children: Child[];
    next: string | null;
    is_partial?: boolean;
  }

  /** An object, an encrypted value, or why the value is not decoded. */
  interface Kubernetes {
    kind?: string;
    api_version?: string;
    encoding?: string;
    is_compressed?: boolean;
    yaml?: string;
    provider?: string;
    key_name?: string;
    error?: string;
  }

  interface Pair {
    value: string | null;
    bytes: number;
    /** The size of the record, as the tree and the history count it. */
    stored_bytes: number;
    is_secret: boolean;
    kubernetes: Kubernetes | null;
    may_write: boolean;
    create_revision: number;
    mod_revision: number;
    version: number;
    lease: string | null;
  }

  interface Change {
    revision: number;
    is_deletion: boolean;
    bytes: number;
  }

  interface LiveChange extends Change {
    key: string;
    kubernetes: Kubernetes | null;
  }

  interface KeyRange {
    key: string;
    range_end: string;
  }

  interface Lease {
    id: string;
    granted_ttl: number;
    ttl: number | null;
    key_count: number;
    keys: string[];
  }

  interface Watcher extends KeyRange {
    client: string;
    user: string;
    lag: number;
    is_blocked: boolean;
    /** Only in the top lists. */
    member?: string;
  }

  interface Traffic {
    name: string;
    requests: number;
    nanoseconds: number;
    bytes: number;
  }

  interface SlowRequest {
    member: string;
    age_millis: number;
    method: string;
    key: string;
    client: string;
    user: string;
    nanoseconds: number;
    queue: number;
    raft: number;
    sync: number;
    apply: number;
  }

  interface User {
    name: string;
    has_password: boolean;
    role_count: number;
    roles: string[];
  }

  interface Role {
    name: string;
    permission_count: number;
    permissions: (KeyRange & { type: string })[];
  }

  /** The response of each route. */
  interface Routes {
    session: Session;
    quorum: { has_leader: boolean };
    login: { token: string };
    overview: Overview;
    children: Listing;
    search: Listing;
    value: { pair: Pair | null };
    history: { changes: Change[]; has_more: boolean; compacted: number };
    changes: { changes: LiveChange[]; next: number; has_gaps: boolean };
    put: { revision: number };
    delete: { revision: number };
    lease: { lease: Lease | null };
    leases: { count: number; page_len: number; leases: Lease[] };
    watchers: { count: number; watchers: Watcher[] };
    top: Record<
      "members" | "prefixes" | "users" | "clients" | "connections" | "methods",
      Traffic[]
    > & {
      missing: { name: string; reason: string }[];
      window_millis: number;
      total: Traffic;
      slow_watchers: Watcher[];
      slow_requests: SlowRequest[];
    };
    access: { users: User[]; roles: Role[]; has_more: boolean };
  }
}
