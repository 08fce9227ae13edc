apiVersion: v1
kind: Pod
metadata: {name: web, labels: {app: web, tier: all}}
spec: {containers: [{name: a, image: "a:1", ports: [{name: http, containerPort: 8080}]}]}
---
apiVersion: v1
kind: Pod
metadata: {name: db, labels: {app: db, tier: all}}
spec: {subdomain: peers, containers: [{name: a, image: "a:1"}]}
---
apiVersion: v1
kind: Pod
metadata: {name: job, labels: {app: web}}
spec: {restartPolicy: Never, containers: [{name: a, image: "a:1"}]}
---
apiVersion: v1
kind: Pod
metadata: {name: agent, labels: {app: agent}}
spec: {hostNetwork: true, containers: [{name: a, image: "a:1"}]}
---
apiVersion: v1
kind: Service
metadata: {name: web}
spec:
  selector: {app: web}
  ports: [{name: www, port: 80, targetPort: http}]
--- # names
apiVersion: v1
kind: Service
metadata: {name: peers}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app: db}
  ports: [{port: 5432}]
---
apiVersion: v1
kind: Service
metadata: {name: both}
spec:
  clusterIP: None
  selector: {tier: all}
---
apiVersion: v1
kind: Service
metadata: {name: named}
spec:
  selector: {tier: all}
  sessionAffinity: ClientIP
  ports: [{port: 81, targetPort: http}, {port: 82, targetPort: none}]
---
apiVersion: v1
kind: Service
metadata: {name: alias}
spec:
  type: ExternalName
  externalName: web.st.svc.cluster.local
---
apiVersion: v1
kind: Service
metadata: {name: empty}
spec:
  selector: {app: none}
---
apiVersion: v1
kind: Service
metadata: {name: host}
spec:
  type: NodePort
  selector: {app: agent}
  ports: [{port: 9100}]
--- # published ports
apiVersion: v1
kind: Service
metadata: {name: a}
spec:
  type: NodePort
  selector: {app: web}
  ports: [{port: 1, nodePort: 30001}, {port: 2, protocol: UDP}]
---
apiVersion: v1
kind: Service
metadata: {name: b}
spec:
  type: LoadBalancer
  selector: {app: web}
  loadBalancerSourceRanges: [0.0.0.0/0]
  externalTrafficPolicy: Local
  ports: [{port: 80, targetPort: http}, {port: 22, nodePort: 30022}, {port: 25}]
---
apiVersion: v1
kind: Service
metadata: {name: c}
spec:
  type: LoadBalancer
  selector: {app: db}
  ports: [{port: 25}]
---
apiVersion: v1
kind: Service
metadata: {name: d}
spec:
  externalIPs: [192.0.2.1]
  selector: {app: db}
  ports: [{port: 26}]
--- # refused: Services
apiVersion: v1
kind: Service
metadata:
  name: a
  annotations:
    networking.gke.io/load-balancer-type: Internal
spec:
  type: LoadBalancer
  selector: {tier: all}
  loadBalancerClass: tailscale
  loadBalancerSourceRanges: [10.0.0.0/8]
  ports: [{port: 1}, {port: 0}, {port: 70000, protocol: SCTP, targetport: 1}]
---
apiVersion: v1
kind: Service
metadata: {name: b}
spec:
  type: ExternalName
  externalName: db.example.com
---
apiVersion: v1
kind: Service
metadata: {name: c}
spec:
  selector: {statefulset.kubernetes.io/pod-name: db-0}
--- # single members
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: kv}
spec: {template: {metadata: {labels: {app: kv}}, spec: {containers: [{name: a, image: "a:1"}]}}}
---
{apiVersion: v1, kind: Service, metadata: {name: kv}, spec: {selector: {app: kv, statefulset.kubernetes.io/pod-name: kv-0}, ports: [{port: 1}]}}
---
{apiVersion: v1, kind: Service, metadata: {name: announce}, spec: {selector: {app: kv, statefulset.kubernetes.io/pod-name: kv-0}, publishNotReadyAddresses: true}}
---
{apiVersion: v1, kind: Service, metadata: {name: direct}, spec: {selector: {apps.kubernetes.io/pod-index: "2"}, clusterIP: None}}
--- # refused: a published port of a member
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: kv}
spec: {template: {metadata: {labels: {app: kv}}, spec: {containers: [{name: a, image: "a:1"}]}}}
---
{apiVersion: v1, kind: Service, metadata: {name: a}, spec: {selector: {app: kv, statefulset.kubernetes.io/pod-name: kv-0}, type: NodePort, ports: [{port: 1}]}}
--- # refused: a mapped port of a member
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: kv}
spec: {template: {metadata: {labels: {app: kv}}, spec: {containers: [{name: a, image: "a:1"}]}}}
---
{apiVersion: v1, kind: Service, metadata: {name: a}, spec: {selector: {app: kv, statefulset.kubernetes.io/pod-name: kv-0}, ports: [{port: 1, targetPort: 2}]}}
--- # refused: one port with two targets
apiVersion: v1
kind: Service
metadata: {name: a}
spec:
  selector: {app: web}
  ports: [{port: 80}]
--- # hosts, paths and TLS
apiVersion: v1
kind: Secret
metadata: {name: cert}
stringData:
  tls.crt: chain
  tls.key: s3cret
  auth: s3cret
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: a}
spec:
  tls: [{hosts: ["*.own.test"], secretName: cert}, {hosts: [auto.test], secretName: none}]
  rules:
  - {host: "a.own.test", http: {paths: [{path: "/", pathType: Prefix, backend: {service: {name: web, port: {number: 80}}}}]}}
  - {host: "auto.test", http: {paths: [{path: "/x", pathType: Exact, backend: {service: {name: web, port: {number: 80}}}}]}}
  - {host: "", http: {paths: [{path: "/", pathType: Prefix, backend: {service: {name: web, port: {number: 80}}}}]}}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: b}
spec:
  defaultBackend: {service: {name: web, port: {name: www}}}
  rules:
  - {host: "a.own.test", http: {paths: [{path: "/b/", pathType: Prefix, backend: {serviceName: web, servicePort: www}}]}}
  - {host: "plain.test", http: {paths: [{path: "/b", pathType: Prefix, backend: {service: {name: web, port: {number: 80}}}}]}}
--- # with --host
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: a}
spec:
  tls: [{secretName: made}]
  rules:
  - {host: "", http: {paths: [{path: "/", pathType: Prefix, backend: {service: {name: web, port: {number: 80}}}}]}}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata: {name: c}
spec:
  secretName: made
  dnsNames: [given.test]
--- # annotations
apiVersion: v1
kind: Secret
metadata: {name: cert}
stringData:
  tls.crt: chain
  tls.key: s3cret
  auth: s3cret
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: a
  annotations:
    nginx.ingress.kubernetes.io/auth-type: basic
    nginx.ingress.kubernetes.io/auth-secret: cert
    nginx.ingress.kubernetes.io/whitelist-source-range: 10.0.0.0/8, 192.0.2.1
    nginx.ingress.kubernetes.io/rewrite-target: /$2
    nginx.ingress.kubernetes.io/limit-rps: "2"
    nginx.ingress.kubernetes.io/proxy-body-size: 8m
    nginx.ingress.kubernetes.io/force-ssl-redirect: "true"
spec:
  rules:
  - {host: "a.test", http: {paths: [{path: "/api(/|$)(.*)", pathType: ImplementationSpecific, backend: {service: {name: web, port: {number: 80}}}}]}}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: b
  annotations:
    nginx.ingress.kubernetes.io/backend-protocol: GRPCS
    nginx.ingress.kubernetes.io/affinity: cookie
    nginx.ingress.kubernetes.io/proxy-read-timeout: "600"
    nginx.ingress.kubernetes.io/proxy-buffering: "off"
    nginx.ingress.kubernetes.io/upstream-vhost: inner
    nginx.ingress.kubernetes.io/enable-cors: "true"
    example.com/team: a
spec:
  rules:
  - {host: "b.test", http: {paths: [{path: "/", pathType: ImplementationSpecific, backend: {service: {name: web, port: {number: 80}}}}]}}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: c
  annotations:
    nginx.ingress.kubernetes.io/ssl-passthrough: "true"
spec:
  rules:
  - {host: "c.test", http: {paths: [{path: "/", pathType: ImplementationSpecific, backend: {service: {name: web, port: {number: 80}}}}]}}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: d
  annotations:
    nginx.ingress.kubernetes.io/permanent-redirect: https://a.test$request_uri
spec:
  rules:
  - {host: "d.test", http: {paths: [{path: "/", pathType: ImplementationSpecific, backend: {service: {name: web, port: {number: 80}}}}]}}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: e
  annotations:
    nginx.ingress.kubernetes.io/auth-type: basic
    nginx.ingress.kubernetes.io/auth-secret: outside
spec:
  rules:
  - {host: "e.test", http: {paths: [{path: "/", pathType: ImplementationSpecific, backend: {service: {name: web, port: {number: 80}}}}]}}
--- # refused: Ingresses
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: a
  annotations:
    nginx.ingress.kubernetes.io/auth-url: http://login
    nginx.ingress.kubernetes.io/server-snippet: deny all;
    nginx.ingress.kubernetes.io/auth-secret: cert
    nginx.ingress.kubernetes.io/denylist-source-range: 10.0.0.0/8
    traefik.ingress.kubernetes.io/router.middlewares: login
    kubernetes.io/ingress.class: nginx-internal
spec:
  rules:
  - {host: "a.test", http: {paths: [{path: "/a[0-9]+", pathType: ImplementationSpecific, backend: {service: {name: web, port: {number: 80}}}}]}}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: b
  annotations:
    nginx.ingress.kubernetes.io/auth-type: digest
    nginx.ingress.kubernetes.io/rewrite-target: /x
    nginx.ingress.kubernetes.io/whitelist-source-range: ","
spec:
  rules:
  - {host: "b.test", http: {paths: [{path: "/", pathType: ImplementationSpecific, backend: {service: {name: web, port: {number: 80}}}}]}}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: c}
spec:
  rules:
  - {host: "c.test", http: {paths: [{path: "/", pathType: Prefix, backend: {service: {name: none, port: {number: 80}}}}]}}
  - {host: "d.test", http: {paths: [{path: "/", pathType: Prefix, backend: {service: {name: web, port: {number: 81}}}}]}}
--- # refused: one path with and without a source range
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: a
  annotations:
    nginx.ingress.kubernetes.io/allowlist-source-range: 10.0.0.0/8
spec:
  rules:
  - {host: "a.test", http: {paths: [{path: "/", pathType: ImplementationSpecific, backend: {service: {name: web, port: {number: 80}}}}]}}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: b}
spec:
  rules:
  - {host: "a.test", http: {paths: [{path: "/", pathType: Prefix, backend: {service: {name: web, port: {number: 80}}}}]}}
--- # HTTPRoutes
apiVersion: v1
kind: Secret
metadata: {name: cert}
stringData:
  tls.crt: chain
  tls.key: s3cret
  auth: s3cret
---
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: {name: g}
spec:
  gatewayClassName: nginx
  listeners:
  - {name: http, port: 80, protocol: HTTP}
  - {name: https, port: 443, protocol: HTTPS, hostname: "*.own.test", tls: {mode: Terminate, certificateRefs: [{kind: Secret, group: "", name: cert}]}}
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: up}
spec:
  parentRefs: [{name: g, sectionName: http}]
  hostnames: [a.own.test]
  rules: [{filters: [{type: RequestRedirect, requestRedirect: {scheme: https, statusCode: 301}}]}]
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: a}
spec:
  parentRefs: [{name: g, sectionName: https}]
  hostnames: [a.own.test, foreign.test]
  rules:
  - backendRefs: [{name: web, port: 80}]
  - backendRefs: [{name: web, port: 80}]
    matches: [{path: {value: /api}}]
    timeouts: {request: 5s}
    filters:
    - {type: URLRewrite, urlRewrite: {path: {type: ReplacePrefixMatch, replacePrefixMatch: /v1}}}
    - {type: RequestHeaderModifier, requestHeaderModifier: {set: [{name: X-A, value: $b}], remove: [X-User]}}
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: b}
spec:
  parentRefs: [{name: g, namespace: other}]
  hostnames: [b.test]
  rules: [{filters: [{type: RequestRedirect, requestRedirect: {hostname: a.own.test}}]}]
--- # refused: HTTPRoutes
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: {name: g}
spec:
  listeners: [{name: a, port: 443, protocol: HTTPS, tls: {frontendValidation: {caCertificateRefs: [{name: ca}]}}}]
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: a}
spec:
  parentRefs: [{name: g, sectionName: b}]
  rules:
  - matches: [{method: GET, headers: [{name: a, value: b}], path: {type: RegularExpression}}]
    filters: [{type: ExtensionRef, extensionRef: {name: login}}]
    backendRefs: [{name: web, port: 80, namespace: other}]
  - backendRefs: [{name: web, port: 80, weight: 9}, {name: next, port: 80}]
--- # policies add up
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: none}
spec:
  podSelector: {}
  policyTypes: [Ingress, Egress]
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: out}
spec:
  policyTypes: [Egress]
  egress: [{}]
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: db}
spec:
  podSelector: {matchLabels: {app: db}}
  ingress: [{from: [{podSelector: {matchLabels: {app: web}}, namespaceSelector: {}}], ports: [{port: 5432}]}]
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: a}
spec:
  rules:
  - {host: "a.test", http: {paths: [{path: "/", pathType: ImplementationSpecific, backend: {service: {name: web, port: {number: 80}}}}]}}
--- # policies that close nothing
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: db}
spec:
  podSelector: {matchLabels: {app: db}}
  ingress: [{ports: [{port: 5432}]}]
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: web}
spec:
  podSelector: {matchLabels: {app: web}}
  ingress: [{}]
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: none}
spec:
  podSelector: {matchLabels: {app: none}}
--- # refused: policies
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: db}
spec:
  podSelector: {matchLabels: {app: db}}
  ingress: [{ports: [{port: 9187}]}, {from: [{podSelector: {matchLabels: {app: web}}}], ports: [{port: 5432}]}]
  egress: [{to: [{podSelector: {}}]}]
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: web}
spec:
  podSelector: {matchLabels: {app: web}}
  ingress:
  - from: [{ipBlock: {cidr: 10.0.0.0/8}}, {namespaceSelector: {matchLabels: {team: a}}}, {podselector: {}}]
  - form: [{podSelector: {}}]
--- # a rewrite to /, and a certificate that the cluster has
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: a, annotations: {nginx.ingress.kubernetes.io/rewrite-target: /}}
spec:
  rules: [{host: a.test, http: {paths: [{path: /pub, pathType: Prefix, backend: {service: {name: web, port: {number: 80}}}}]}}]
  tls: [{secretName: outside}]
--- # refused: a rewrite to / beside a protected route
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: a, annotations: {nginx.ingress.kubernetes.io/rewrite-target: /}}
spec:
  rules: [{host: a.test, http: {paths: [{path: /pub, pathType: Prefix, backend: {service: {name: web, port: {number: 80}}}}]}}]
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: b, annotations: {nginx.ingress.kubernetes.io/allowlist-source-range: 10.0.0.0/8}}
spec:
  rules: [{host: a.test, http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: web, port: {number: 80}}}}]}}]
--- # refused: no separator
apiVersion: v1
kind: ConfigMap
metadata: {name: a}
apiVersion: v1
kind: Secret
metadata: {name: a}
