# The drawn keys of a service, each with its values.
/Labels: [{tier: web}, {tier: db, empty: ""}]
/UpdateConfig:
  - {Parallelism: 2, Monitor: 200000000, FailureAction: rollback, Order: start-first}
  - {Parallelism: 1, Delay: 100000000, Monitor: 200000000, MaxFailureRatio: 0.5}
  - {Parallelism: 1}
/RollbackConfig: [{Parallelism: 0, Monitor: 200000000}, {Parallelism: 1, Monitor: 200000000, FailureAction: continue, Order: stop-first}]
/EndpointSpec:
  - {Mode: dnsrr}
  - {Mode: vip}
  - {Ports: [{TargetPort: 80}]}
  - {Ports: [{Name: dns, Protocol: udp, TargetPort: 53, PublishMode: ingress}]}
/TaskTemplate/ForceUpdate: [1, 2]
/TaskTemplate/Networks: [[{Target: <network front>}], [{Target: front, Aliases: [www]}]]
/TaskTemplate/LogDriver: [{Name: json-file}, {Name: json-file, Options: {max-size: 1m}}]
/TaskTemplate/Resources: [{}, {Limits: {MemoryBytes: 67108864, Pids: 50}}, {Limits: {NanoCPUs: 500000000}, Reservations: {MemoryBytes: 8388608}}]
/TaskTemplate/RestartPolicy: [{Condition: any}, {Condition: any, Delay: 1000000000, MaxAttempts: 3, Window: 9000000000}]
/TaskTemplate/Placement/Preferences: [[{Spread: {SpreadDescriptor: node.labels.zone}}]]
/TaskTemplate/Placement/Platforms: [[{OS: linux}]]
/TaskTemplate/ContainerSpec/Image: ["127.0.0.1:5000/app:1", "127.0.0.1:5000/app:2"]
/TaskTemplate/ContainerSpec/Labels: [{part: one}, {part: two}]
/TaskTemplate/ContainerSpec/Command: [[/bin/sh, /bin/app]]
/TaskTemplate/ContainerSpec/Env: [[B=2, A=1], [MODE=]]
/TaskTemplate/ContainerSpec/Hostname: [box, "{{.Node.Hostname}}-box"]
/TaskTemplate/ContainerSpec/Dir: [/bin]
/TaskTemplate/ContainerSpec/User: ["1000", "1000:1000"]
/TaskTemplate/ContainerSpec/Groups: [["20"]]
/TaskTemplate/ContainerSpec/Init: [false]
/TaskTemplate/ContainerSpec/ReadOnly: [true, false]
/TaskTemplate/ContainerSpec/TTY: [true]
/TaskTemplate/ContainerSpec/StopSignal: [SIGINT]
/TaskTemplate/ContainerSpec/StopGracePeriod: [3000000000, 10000000000]
/TaskTemplate/ContainerSpec/Hosts: [[192.0.2.9 mail]]
/TaskTemplate/ContainerSpec/DNSConfig: [{}, {Search: [shop.test], Options: ["ndots:2"]}]
/TaskTemplate/ContainerSpec/Sysctls: [{net.core.somaxconn: "512"}]
/TaskTemplate/ContainerSpec/CapabilityAdd: [[CAP_NET_ADMIN]]
/TaskTemplate/ContainerSpec/CapabilityDrop: [[CAP_MKNOD], [NET_RAW]]
/TaskTemplate/ContainerSpec/Ulimits: [[{Name: nofile, Soft: 512, Hard: 1024}]]
/TaskTemplate/ContainerSpec/Privileges: [{NoNewPrivileges: true}]
/TaskTemplate/ContainerSpec/Healthcheck: [{Test: [NONE]}, {Test: [CMD, /bin/busybox, "true"], Interval: 2000000000, Retries: 5}]
/TaskTemplate/ContainerSpec/Mounts:
  - [{Type: volume, Source: data, Target: /data/kept}]
  - [{Type: volume, Source: data, Target: /data/kept, ReadOnly: true, VolumeOptions: {NoCopy: true}}]
  - [{Type: tmpfs, Target: /data/cache, TmpfsOptions: {SizeBytes: 1048576}}]
/TaskTemplate/ContainerSpec/Secrets: [[{SecretID: <secret key>, SecretName: key, File: {Name: key, UID: "0", GID: "0", Mode: 256}}]]
