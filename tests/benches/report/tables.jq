# Writes the blocks of README.md (`headline_rollout`, `headline`, `headline_pods`), docs/performance.md (`rollout`, `peers`, `pods`,
# `daily`, `proxies`) and docs/reference/benchmarks.md (`figures`, `routes`).
include "results";
include "rows";

def line: "| " + join(" | ") + " |";
def head: line, "|" + (map("---|") | add);

def origin: "Machine: \(machine). Date: \(map(.date) | unique | join(", ")).";

def compared_head($systems): ["figure", $systems[].name, "compared with the better one", "method"] | head;

def compared_line($row; $systems): [
  $row.what,
  (rounds($systems[].id; $row.measure) | (median | quantity($row.unit)) + if length > 1 then " (\(length))" else "" end),
  (share_of("best"; $row.measure) | if . then share else "–" end),
  $row.method
] | line;

def versions($systems):
  "Versions: \([$systems[] as {$id, $name} | "\($name / " " | first) \(part($id).version // "not measured")"] | join(", ")).", docker_note;

def peers:
  systems(compared_rows) as $systems
  | compared_head($systems), compared_line(compared_rows[]; $systems), "", origin, versions($systems);

def failed_cells($systems): $systems[].id as $id | failed_requests($id; rollout_row.measure) // "not measured";

# Sentences on the parts of the set-up that depend on the kernel.
def rollout_notes:
  (select(any(.[].figures.links_limited[]?; . == 0)) | "The kernel lacks tbf, so the links had no limit."),
  (select(figure("nomad"; "behind_nginx")) | "Nomad has no load balancer, so nginx stands before its tasks."),
  (select(figure("docker"; "behind_nginx")) | "Docker's routing mesh is not measured: this kernel lacks IPVS, so nginx takes its place.");

def rollout:
  rollouts | systems([rollout_row]) as $systems
  | compared_head($systems), compared_line(rollout_row; $systems),
    (["failed requests", failed_cells($systems), "–", "sum of all rounds; a client for each host, and a new connection for each request"] | line),
    "", origin, versions($systems), rollout_notes;

def has_pods: [pod_rows[] as $row | share_of_kubernetes($row.measure)] | all;
def pod_columns: "rswarm", (["Kubernetes", part("kubernetes").version // empty] | join(" "));
def pod_cells($row): $row.what, (figure("pods", "kubernetes"; $row.measure) | quantity($row.unit));

def headline_pods: (["the same manifests on one node", pod_columns] | head), (pod_rows[] as $row | [pod_cells($row)] | line);

def pods:
  def peer($measure; $unit): figure("kubernetes"; $measure) | quantity($unit);
  def lost($part): [rounds($part; "lost_requests", "requests") | add | with_commas] | join(" of ");
  "## Compared with Kubernetes",
  "",
  "Both get [one node and the same manifests](reference/benchmarks.md#how-kubernetes-is-compared). A figure is a median.",
  "",
  (["figure", pod_columns, "compared"] | head),
  (pod_rows[] as $row | [pod_cells($row), (share_of_kubernetes($row.measure) | if . then share else "–" end)] | line),
  "",
  (select(figure("kubernetes"; "update_50"))
    | "Kubernetes had created and scheduled all pods after \(peer("scheduled_50"; "s")); the rest is the work of its node.",
      "It kept the CPUs busy for \(peer("ready_50_busy"; "%")) of the deploy and \(peer("update_50_busy"; "%")) of the update.",
      "The clients of all rounds lost \(lost("pods")) requests with rswarm, and \(lost("kubernetes")) with Kubernetes."),
  origin;

def table($rows):
  (["figure", "measured", "part", "method"] | head),
  ($rows[] as $row | [
    title($row),
    (figure($row.part; $row.field) | if . and $row.unit == "" then with_commas else quantity($row.unit) end),
    "`\($row.part)`",
    $row.method
  ] | line);

def daily: table(daily_rows), "", origin;
def figures: origin, (sections[] as $section | "", "## \($section.title)", "", table($section.rows));
def routes: table(route_rows), "", origin;

def proxies:
  {rswarm: "rswarm", nginx: "nginx", caddy: "Caddy", traefik: "Traefik"} as $names
  | (["figure", $names[]] | head),
    (proxy_rows[] as $row
      | [$row.what, (($names | keys_unsorted[]) as $proxy | figure("ingress"; "\($proxy)_\($row.field)") | quantity($row.unit))] | line),
    "", origin;

def headline_line($row; $systems): [$row.headline, (figure($systems[].id; $row.measure) | quantity($row.unit))] | line;

def headline_rollout:
  rollouts | systems([rollout_row]) as $systems
  | (["five hosts, default settings, until the command returns", $systems[].name] | head),
    headline_line(rollout_row; $systems),
    (["Failed requests", failed_cells($systems)] | line),
    "", "Machine: \(machine).", docker_note, rollout_notes;

def headline:
  systems(compared_rows) as $systems
  | (["three managers on one machine", $systems[].name] | head),
    headline_line(compared_rows[] | select(.headline); $systems),
    (select(length > 0) | "", "Machine: \(machine).", docker_note);
