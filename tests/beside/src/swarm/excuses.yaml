# The kinds of differences that each row of docs/reference/clients/docker-compatibility.md covers.
versions:
  - the previous spec without a new version
  - pinned containers/Image
  - pinned containers/Config/Image
  - pinned services/Spec/TaskTemplate/ContainerSpec/Image
  - pinned tasks/Spec/ContainerSpec/Image
  - other tasks/Spec/Placement/Constraints
  - extra tasks/Spec/Placement/Preferences|Platforms
  - extra services/UpdateStatus
drains:
  - fate of task is kept, not gone at a drain
  - fate of task is kept, not new at a drain
fixed-settings:
  - other swarm/Spec/Dispatcher/HeartbeatPeriod
  - other swarm/Spec/Raft/LogEntriesForSlowFollowers
networks:
  - a wider subnet
  - other swarm/SubnetSize
  - other containers/HostConfig/NetworkMode
  - blank containers/NetworkSettings/EndpointID|Gateway|IPAddress|IPPrefixLen|MacAddress
  - missing containers/NetworkSettings/Networks/bridge|ingress
  - extra containers/NetworkSettings/Networks/ingress
  - blank containers/NetworkSettings/Networks/OVERLAY/MacAddress
  - other containers/NetworkSettings/Networks/OVERLAY/EndpointID|DNSNames
  - blank networks/Containers/container/MacAddress
  - other networks/Containers/container/EndpointID
  - missing networks/Containers/lb-front
  - missing networks/network docker_gwbridge|network ingress
  - missing services/Endpoint/VirtualIPs/network ingress
  - missing tasks/NetworksAttachments/network ingress
  - extra services/Endpoint/VirtualIPs/ # the address of the manager, without a network
  - a list with only ingress
  - fate of task is kept, not new at a change of ports
  - a network that a part of its name finds
own-fields:
  - an empty value for null
  - fenced containers/Config/Env
  - extra containers/Config/ExposedPorts|StopTimeout
  - filled containers/NetworkSettings/Networks/OVERLAY/DNSNames
  - extra networks/ID|VNI|Version
  - extra nodes/TLSInfo
  - extra nodes/Description/PortsInUse|WireGuardKey
  - extra nodes/Spec/Drain
  - extra nodes/Status/DataPlane|Disk|Unreached|Used
  - extra tasks/Name
  - extra tasks/Status/Ready
  - default/AllowFrom|Autoscale|AvailableAtStart|Canary|CanaryWeight|DependsOn|JudgesCanaries|Logins|MaxDelay|OnDisconnect|Probe|Strategy
  - default/PostStart|PreStart|PreStop|Priority|ProgressDeadline|Readiness|Rebalance|ResetAfter|Routes|Schedule|StopFirstIsExplicit
  - default/Address|Address6|MonitorIsDefault|SwapBytes
engine-parts:
  - blank containers/HostnamePath|HostsPath|ResolvConfPath
  - blank containers/NetworkSettings/SandboxID
  - missing info/CDISpecDirs|Containerd|ContainerdCommit|FirewallBackend|InitBinary|InitCommit|RuncCommit
  - missing info/NEventsListener|NFd|NGoroutines
  - missing networks/Peers
  - missing networks/Options/com.docker.network.bridge.default_bridge|com.docker.network.bridge.enable_icc
  - missing networks/Options/com.docker.network.bridge.enable_ip_masquerade|com.docker.network.bridge.host_binding_ipv4
  - missing networks/Options/com.docker.network.bridge.name|com.docker.network.driver.mtu
  - missing networks/Options/com.docker.network.driver.overlay.vxlanid_list
  - missing tasks/NetworksAttachments/Network/DriverState/Options
  - missing nodes/Description/TLSInfo/CertIssuerPublicKey|CertIssuerSubject
  - missing swarm/TLSInfo/CertIssuerPublicKey|CertIssuerSubject
