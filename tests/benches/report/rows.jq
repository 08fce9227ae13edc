# The measured figures with their methods and goals. Only `headline.sh goals` shows the goals.

# The figure of five_hosts.sh, in the form of `compared_rows`. Its clients must also lose no request.
def rollout_row:
  {measure: "new_image", unit: "s", headline: "Update 10 tasks to a new image of 200 MiB, under clients",
   what: "update 10 tasks to a new image", goal: {peer: "best", share: 0.5},
   method: "default settings, until the command returns; a new layer of 200 MiB from a registry"};

# Figures of three_hosts.sh. Less is better. A goal bounds rswarm's share of the figure of one peer, or of the best one.
# A row with a short `headline` also stands in the README and the chart.
def compared_rows: [
  {measure: "scale_51", unit: "s", headline: "Scale a service from 0 to 51 tasks",
   what: "scale a service from 0 to 51 tasks", goal: {peer: "nomad", share: (1 / 25)},
   method: "from the command until the last task runs"},
  {measure: "update_20", unit: "s", headline: "Update 20 tasks one by one, without watching them",
   what: "update 20 tasks one by one, without watching them", goal: {peer: "best", share: (1 / 30)},
   method: "the same, with `--update-monitor 1ms`, in Nomad `min_healthy_time`; the tasks have no network and no port"},
  {measure: "leader_killed", unit: "s", headline: "Leader killed, until the next write",
   what: "leader killed → next write", goal: {peer: "nomad", share: 0.15},
   method: "`SIGKILL` for its daemon; writes go to another manager"},
  {measure: "leader_cut_off", unit: "s", headline: "Leader cut off, until the next write",
   what: "leader cut off → next write", goal: {peer: "nomad", share: 0.5},
   method: "the switch drops all packets of its host"},
  {measure: "host_lost", unit: "s", headline: "Host lost, until its task runs elsewhere",
   what: "host lost → its task runs elsewhere", goal: {most: 8},
   method: "the same for a host that does not lead"},
  {measure: "idle_memory", unit: "MiB", headline: "Memory of an idle manager",
   what: "memory of an idle manager", goal: {peer: "nomad", share: 0.5},
   method: "PSS of all processes of the new cluster, divided by 3"},
  {measure: "task_memory", unit: "MiB",
   what: "memory per task, without its program", goal: {most: 1.5},
   method: "growth of that PSS with 51 tasks, divided by 51"}
];

# Figures of one_node.sh. A goal bounds rswarm's share of the figure of Kubernetes.
def pod_rows: [
  {measure: "ready_50", unit: "s", what: "Deploy 50 pods, until all are ready", share: (1 / 20)},
  {measure: "update_50", unit: "s", what: "Rolling update of 50 pods, without a probe or clients", share: (1 / 25)},
  {measure: "serving_update_50", unit: "s", what: "The same with a readiness probe and clients", share: (1 / 25)},
  {measure: "idle_memory", unit: "MiB", what: "Memory of the idle node", share: (1 / 20)}
];

# Figures of the benches of cargo: a field in the results of a part of headline.sh. A goal has a bound, `most` or `least`.
# {FIELD} in a text stands for another figure of the part.
def daily_rows: [
  {part: "network", field: "rolling_failed_requests", unit: "", goal: {most: 0},
   what: "failed requests during 20 rolling updates", method: "clients on three hosts; both update orders, a health check and `--update-monitor 0s`"},
  {part: "pull", field: "pull_of_docker", unit: "×", goal: {most: (1 / 3)},
   what: "pull of an image, compared with Docker", method: "500 MiB of real files in three layers, from a registry on the same host"},
  {part: "starts", field: "replaced_ms", unit: "ms", goal: {most: 100},
   what: "container killed → its replacement runs", method: "`--restart-delay 0s`"},
  {part: "network", field: "running_to_reachable_ms", unit: "ms", goal: {most: 50},
   what: "task runs → it answers on each of five hosts", method: "ten new services"},
  {part: "silent", field: "silent_peer_ms", unit: "ms", goal: {most: 500},
   what: "host falls silent → it gets no new connections", method: "until the last connection that fails begins; five new clusters of three hosts"},
  {part: "network", field: "overlay_tcp_ratio", unit: "×", goal: {least: 0.85},
   what: "TCP throughput between containers, compared with their hosts", method: "mean of single streams"},
  {part: "network", field: "encrypted_tcp_ratio", unit: "×", goal: {least: 0.15},
   what: "TCP throughput of an encrypted network, compared with a plain one", method: "`--wireguard userspace`"}
];

# More such rows, for the reference.
def sections: [
  {title: "Containers and the Docker API", rows: [
    {part: "runtime", field: "start_over_floor", unit: "×", goal: {most: 2},
     what: "start of a container, compared with the bare system calls",
     method: "the same namespaces, cgroups, overlay and seccomp filter, without a shim or a log"},
    {part: "starts", field: "scale200_over_floor", unit: "×", goal: {most: 1.5},
     what: "scale from 0 to 200 on one host, compared with bare launchers",
     method: "one launcher per CPU makes these calls, and a link with an address; `--update-monitor 0s`"},
    {part: "engine", field: "run_over_docker", unit: "×", goal: {most: 0.5},
     what: "run a container to its end, compared with Docker", method: "the same requests to both sockets; `--network none`"},
    {part: "engine", field: "exec_over_docker", unit: "×", goal: {most: 0.5},
     what: "`exec`, compared with Docker", method: "the same, with the program `true`"},
    {part: "engine", field: "service_create_over_docker", unit: "×",
     what: "create a service, compared with Docker", method: "the same, until the answer"},
    {part: "engine", field: "ps_over_docker", unit: "×",
     what: "list containers, compared with Docker", method: "the same, with 10 containers"},
    {part: "engine", field: "inspect_over_docker", unit: "×",
     what: "inspect a container, compared with Docker", method: "the same"}
  ]},
  {title: "Managers", rows: [
    {part: "writes", field: "write_over_fdatasync", unit: "×", goal: {most: 3},
     what: "durable write, compared with an `fdatasync`", method: "one manager, one writer, the same disk"},
    {part: "writes", field: "writers64_over_1", unit: "×", goal: {least: 10},
     what: "writes per second of 64 writers, compared with one", method: "one manager; the writers share its CPUs"},
    {part: "failover", field: "failover_p95_s", unit: "s", goal: {most: 0.05},
     what: "leader killed → next write, 95th percentile", method: "three managers, 20 losses; one write waits for the new leader"},
    {part: "failover", field: "failover_stopped_p95_s", unit: "s", goal: {most: 3},
     what: "leader stopped in order → next write, 95th percentile", method: "the same, with `SIGTERM`"},
    {part: "agents", field: "large_failover_s_1000", unit: "s", goal: {most: 10},
     what: "1,000 agents, 20,000 tasks: leader killed → all are served again",
     method: "three managers; 100 tasks per service; the agents have real sessions over TLS, share the CPUs, and run no containers"},
    {part: "agents", field: "large_failover_s_2500", unit: "s", goal: {most: 10},
     what: "the same with 2,500 agents and 50,000 tasks", method: "the same"},
    {part: "agents", field: "large_failover_s", unit: "s", goal: {most: 10},
     what: "the same with {large_agents} agents and {large_tasks} tasks", method: "the same"},
    {part: "agents", field: "large_new_leader_cpu_s", unit: "s", goal: {most: 4},
     what: "CPU time of the new leader for that", method: "all its threads"},
    {part: "agents", field: "large_new_leader_peak_mb", unit: "MiB", goal: {most: 400},
     what: "memory of the new leader", method: "peak of its resident memory"},
    {part: "agents", field: "large_leader_peak_mb", unit: "MiB", goal: {most: 400},
     what: "memory of the first leader, which has started all tasks", method: "the same"},
    {part: "scheduler", field: "placements_per_s_1k_100k", unit: "/s", goal: {least: 200000},
     what: "placements with 1,000 nodes and 100,000 tasks", method: "the planner alone; constraints, reservations and a spread"},
    {part: "nodes", field: "large_placements_per_s", unit: "/s",
     what: "placements with {large_nodes} nodes and {large_tasks} tasks", method: "the same"},
    {part: "nodes", field: "large_bytes_per_task", unit: "bytes", goal: {most: 2048},
     what: "memory of a task in that state", method: "growth of the resident memory"}
  ]},
  {title: "Networks", rows: [
    {part: "network", field: "vip_conn_ratio_1000", unit: "×", goal: {least: 0.95},
     what: "new connections per second to a virtual address, compared with direct ones", method: "1,000 services of 10 tasks"},
    {part: "network", field: "overlay_latency_ratio", unit: "×", goal: {most: 1.6},
     what: "round trip between containers, compared with their hosts", method: "one TCP connection"}
  ]}
];

# Figures of the part `ingress` that each proxy has. A goal bounds rswarm's figure as a multiple of that of a peer.
def proxy_rows: [
  {field: "http1", unit: "", what: "requests per CPU-second, HTTP/1.1", goals: {nginx: {least: 0.7}, traefik: {least: 3}}},
  {field: "tls", unit: "", what: "the same with TLS", goals: {nginx: {least: 0.7}, traefik: {least: 3}}},
  {field: "http2", unit: "", what: "the same with HTTP/2 and TLS", goals: {nginx: {least: 0.7}, traefik: {least: 3}}},
  {field: "handshakes", unit: "", what: "new TLS connections per CPU-second", goals: {nginx: {least: 1}}},
  {field: "idle_mib", unit: "MiB", what: "resident memory, idle", goals: {traefik: {most: 0.2}}},
  {field: "peak_mib", unit: "MiB", what: "resident memory, peak with 64 requests at a time", goals: {}}
];

# The other figures of that part, in the form of `sections`.
def route_rows: [
  {part: "ingress", field: "change_ms", unit: "ms", goal: {most: 100},
   what: "a route is added to 10,000 others → it is served", method: "from the start of `service update`; 200 services, one host"},
  {part: "ingress", field: "wake_ms", unit: "ms",
   what: "first request to a sleeping service", method: "busybox's `httpd`, without a health check"},
  {part: "ingress", field: "wake_over_create", unit: "×", goal: {most: 2},
   what: "the same, compared with `service create`", method: "the same service; `--update-monitor 0s`"}
];
