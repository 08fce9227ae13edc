{apiVersion: v1, kind: Secret, metadata: {name: keys}, data: {password: czNjcmV0, raw_: /w==}, stringData: {empty: ""}}
---
{apiVersion: v1, kind: ConfigMap, metadata: {name: conf}, data: {A: "$(B) {{x}}", none: ""}, binaryData: {logo: /w==}}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data, annotations: {rswarm.volume.standby.copies: "1"}}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: app, namespace: shop, annotations: null}
spec:
  selector: {matchLabels: {app: app}}
  template:
    metadata: {labels: {app: first, app: app}}
    spec:
      securityContext: {runAsUser: 1001, fsGroup: 2000, runAsNonRoot: yes, sysctls: [{name: net.core.somaxconn, value: "9"}]}
      hostAliases: [{ip: "fd00::1", hostnames: [z, b]}, {ip: 192.0.2.1, hostnames: [a]}]
      tolerations: [{operator: Exists}]
      initContainers:
        - {name: fill, image: tools, securityContext: {runAsUser: 0, runAsNonRoot: false}, volumeMounts: [{name: work, mountPath: /out}]}
        - {name: proxy, image: "tools:1", restartPolicy: Always, startupProbe: {grpc: {port: 9}}}
      containers:
        - name: server
          image: box:1
          command: [serve]
          args: ["$(URL)", ""]
          ports: [{name: http, containerPort: 8080, hostPort: 81}]
          resources: {limits: {cpu: 500m, memory: 64Mi, ephemeral-storage: 2Gi, nvidia.com/gpu: 1}, requests: {cpu: 1m}}
          securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}, seccompProfile: {type: Unconfined}}
          livenessProbe: {httpGet: {port: http, scheme: HTTPS, httpHeaders: [{name: Host, value: a}]}, initialDelaySeconds: 300}
          readinessProbe: {exec: {command: [check]}, successThreshold: 2}
          lifecycle: {preStop: {exec: {command: [drain]}}}
          envFrom: [{configMapRef: {name: conf}}, {secretRef: {name: absent, optional: true}}]
          env:
            - {name: PASSWORD, valueFrom: {secretKeyRef: {name: keys, key: password}}}
            - {name: OUTER, valueFrom: {secretKeyRef: {name: outer, key: token}}}
            - {name: URL, value: "$(PASSWORD)@db.default.svc/${HOME}"}
            - {name: A, value: "$(A) $$(A)"}
            - {name: IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
            - {name: MEMORY, valueFrom: {resourceFieldRef: {resource: limits.memory, divisor: 1Mi}}}
          volumeMounts:
            - {name: work, mountPath: /pod, subPath: a}
            - {name: conf, mountPath: /conf/}
            - {name: all, mountPath: /conf/A, subPath: password}
            - {name: all, mountPath: /all}
            - {name: data, mountPath: /data, subPath: not/made}
      volumes:
        - {name: work, emptyDir: {medium: Memory, sizeLimit: 1Mi}}
        - {name: conf, configMap: {name: conf, defaultMode: 0440}}
        - {name: data, persistentVolumeClaim: {claimName: data}}
        - name: all
          projected:
            sources:
              - secret: {name: keys}
              - downwardAPI: {items: [{path: pod/name, mode: 256, fieldRef: {fieldPath: metadata.name}}]}
