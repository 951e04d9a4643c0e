# The content of the namespace that is deleted, apart from its Secrets.
apiVersion: v1
kind: ConfigMap
metadata: {name: settings, namespace: shop}
data: {motd: "open\nall day\n", port: "80"}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web, namespace: shop}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec: {serviceAccountName: web, terminationGracePeriodSeconds: 0, containers: [{name: web, image: web}]}
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: web, namespace: shop}
---
apiVersion: v1
kind: Pod
metadata: {name: debug, namespace: shop}
spec: {serviceAccountName: web, terminationGracePeriodSeconds: 0, containers: [{name: shell, image: shell}]}
---
apiVersion: v1
kind: Service
metadata: {name: web, namespace: shop}
spec: {clusterIP: 10.96.0.80, ports: [{port: 80}], selector: {app: web}}
---
apiVersion: v1
kind: Service
metadata: {name: peers, namespace: shop}
spec: {clusterIP: None}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data, namespace: shop}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
---
apiVersion: batch/v1
kind: Job
metadata: {name: import, namespace: shop}
spec: {template: {spec: {restartPolicy: Never, containers: [{name: import, image: import}]}}}
---
apiVersion: resource.k8s.io/v1
kind: ResourceClaimTemplate
metadata: {name: gpu, namespace: shop}
# Without the defaults in this list, kubectl would always report a change.
spec: {spec: {devices: {requests: [{name: a, exactly: {deviceClassName: gpu, allocationMode: ExactCount, count: 1}}]}}}
---
apiVersion: example.com/v1
kind: Thing
metadata: {name: catalog, namespace: shop}
spec: {items: 9007199254740993, ratio: 0.25}
