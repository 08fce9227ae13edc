{apiVersion: apps/v1, kind: Deploymnet, metadata: {name: a}}
---
{apiVersion: serving.knative.dev/v1, kind: Service, metadata: {name: a}}
---
{apiVersion: rbac.authorization.k8s.io/v1, kind: Role, metadata: {name: a}, rules: [{verbs: [get]}]}
---
{apiVersion: v1, kind: Secret, metadata: {name: a, namespace: one}, data: {plain: s3cret!, tag: !s3cret }}
---
{apiVersion: v1, kind: Secret, metadata: {name: a}}
---
{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: a}, spec: {volumeName: old}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web, namespace: two}
spec:
  replcas: 0
  selector: {matchLabels: {app: other}}
  template:
    spec:
      setHostnameAsFQDN: true
      containers:
        - name: web
          imgae: web
          command: serve
          resources: {limits: {memory: 1GB}}
          readinessProbe: {tcpSocket: {port: http}}
          envFrom: [{configMapRef: {name: absent}}]
          env: [{name: A, valueFrom: {secretKeyRef: {name: a, key: other}}}]
          volumeMounts: [{name: none, mountPath: /a, subPath: ../b}, {name: disk, mountPath: /b}]
      volumes: [{name: disk, csi: {driver: x}}]
---
{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: data-db-0}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db}
spec:
  template: {spec: {containers: [{name: db, image: "db:1", volumeMounts: [{name: data, mountPath: /data}]}]}}
  volumeClaimTemplates: [{metadata: {name: data}}]
---
apiVersion: batch/v1
kind: CronJob
metadata: {name: dump}
spec:
  schedule: often
  jobTemplate: {}
