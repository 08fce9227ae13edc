{apiVersion: v1, kind: ServiceAccount, metadata: {name: app}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db}
spec:
  serviceName: peers
  replicas: 2
  template:
    metadata: {labels: {app: db}}
    spec:
      nodeSelector: {kubernetes.io/os: linux, example.com/disk: ssd}
      topologySpreadConstraints: [{topologyKey: topology.kubernetes.io/zone, maxSkew: 1}]
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - {topologyKey: kubernetes.io/hostname, labelSelector: {matchExpressions: [{key: app, operator: Exists}]}}
      containers: [{name: db, image: "db:1", volumeMounts: [{name: data, mountPath: /data}]}]
  volumeClaimTemplates: [{metadata: {name: data}, spec: {volumeMode: Filesystem}}]
---
apiVersion: extensions/v1beta1
kind: Deployment
metadata: {name: web}
spec: {template: {metadata: {labels: {app: web}}, spec: {containers: [{name: web, image: "web:1"}]}}}
---
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata: {name: web}
spec:
  scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: web}
  minReplicas: 2
  maxReplicas: 5
  metrics: [{type: Resource, resource: {name: cpu, target: {type: Utilization, averageUtilization: 60}}}]
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: agent}
spec:
  template:
    spec:
      hostNetwork: true
      hostPID: true
      containers: [{name: a, image: "a:1", volumeMounts: [{name: root, mountPath: /host, mountPropagation: HostToContainer}, {name: nfs, mountPath: /nfs}]}]
      volumes: [{name: root, hostPath: {path: /}}, {name: nfs, nfs: {server: 192.0.2.9, path: /a, readOnly: true}}]
---
{apiVersion: v1, kind: PersistentVolume, metadata: {name: disk}, spec: {hostPath: {path: /mnt/a}}}
---
{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: dumps}, spec: {volumeName: disk}}
---
apiVersion: batch/v1
kind: CronJob
metadata: {name: db}
spec:
  schedule: "@daily"
  suspend: true
  jobTemplate:
    spec:
      backoffLimit: 0
      activeDeadlineSeconds: 90
      template:
        spec:
          containers: [{name: a, image: "a:1", volumeMounts: [{name: d, mountPath: /d}]}]
          volumes: [{name: d, persistentVolumeClaim: {claimName: dumps}}]
---
apiVersion: batch/v1
kind: Job
metadata: {name: prepare, annotations: {helm.sh/hook: "pre-install,pre-upgrade"}}
spec: {template: {spec: {restartPolicy: Never, containers: [{name: a, image: "a:1"}]}}}
---
apiVersion: batch/v1
kind: Job
metadata: {name: migrate, annotations: {helm.sh/hook: "post-install,pre-upgrade"}}
spec: {template: {spec: {restartPolicy: Never, containers: [{name: a, image: "a:1"}]}}}
---
{apiVersion: v1, kind: Pod, metadata: {name: check, annotations: {helm.sh/hook: test}}}
