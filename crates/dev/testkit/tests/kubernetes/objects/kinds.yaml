# A sample of each kind that the API server does not create itself. Webhooks and policies match no request.
apiVersion: v1
kind: ConfigMap
metadata:
  name: sample
  labels: {a10: "1", a2: "true", aB: x, a-b: "", a.b: "y", "0": "1e3"}
binaryData: {bytes: AP8Q, empty: ""}
data:
  block: "one\n  two\n\nthree\n"
  block-indented: "  one\ntwo"
  block-kept: "one\n\n"
  block-newline: "\n"
  block-trailing-space: "one \ntwo\n"
  escapes: "\e[2J\0\a\t\r\uFEFF \"\\ \U0001F600"
  folded-double: "a\tlong line that has to be folded, because it is longer than eighty columns,   and has runs   of spaces in it that must survive the folding, wherever                                   that happens"
  folded-plain: a long line that has to be folded, because it is longer than eighty columns,  and has größere Zeichen in it, whose width is counted in characters and not in bytes
  folded-single: "it's a long line: it has to be folded, because it is longer than eighty columns, and ends with a space "
  a-key-that-is-longer-than-the-limit-for-simple-keys-which-is-one-hundred-and-twenty-eight-bytes-so-that-it-needs-a-line-of-its-own: x
---
apiVersion: example.com/v1
kind: Thing
metadata: {name: sample}
spec:
  numbers: [0, -1, 9223372036854775807, -9223372036854775808, 0.5, 1.1, 1.0e-7, 1234567.5, 1.0e+21]
  nested: [[], {}, [[1, 2], [3]], [{a: null, b: [true]}], "one\ntwo", [" one\ntwo"]]
  "key\nwith a line break": [1, {a: 1}]
  "": {"a: b": 1, "null": 2, "&": 3}
  strings: ["", " ", "~", "null", "No", "oN", "=", "-", "-a", "- a", "?", "?a", ":", ":a", "a:", "a:b", "a #b", "a#b",
    "---", "...", "*", "a,b", "[a", "a]", "'", "\"", "@", "%", "!", "|", "007", "08", "0x1F", "0o7", "0b1", "0b2",
    "1_000", "+1", "1.", ".5", ".", "1.2.3", "1e", ".inf", "inf", "-inf", "nan", "1:30", "1:60", "80:80", "100m",
    "10.0.0.1", "2001-02-03", "2001-2-3", "2001-02-03T04:05:06Z", "2001-02-03t04:05:06.7+01:00", "2001-02-03T04:05",
    "2001-02-03 04:05:06", "2001-02-03T04:05:06", "2001-02", "é", "日本語"]
---
apiVersion: v1
kind: Secret
metadata: {name: sample}
stringData: {password: hunter2, empty: ""}
immutable: false
---
apiVersion: v1
kind: Pod
metadata: {name: sample, finalizers: [example.com/keep]}
spec:
  securityContext: {runAsUser: 0, runAsNonRoot: false, supplementalGroups: [1, 2]}
  containers:
  - name: app
    image: app
    args: [--flag, "1"]
    env: [{name: A, value: ""}, {name: B, valueFrom: {secretKeyRef: {name: sample, key: password}}}]
    ports: [{containerPort: 80, name: http}]
    resources: {limits: {cpu: 1, memory: 1.5Gi}, requests: {cpu: 0.1}}
    livenessProbe: {httpGet: {port: http}}
    readinessProbe: {tcpSocket: {port: 80}}
    startupProbe: {grpc: {port: 81}}
  volumes: [{name: a, emptyDir: {}}, {name: b, configMap: {name: sample}}, {name: c, projected: {}}]
---
apiVersion: v1
kind: PodTemplate
metadata: {name: sample}
template: {spec: {containers: [{name: app, image: app}]}}
---
apiVersion: v1
kind: ReplicationController
metadata: {name: sample}
spec: {replicas: 0, template: {metadata: {labels: {a: b}}, spec: {containers: [{name: app, image: app}]}}}
---
apiVersion: v1
kind: Service
metadata: {name: sample}
spec: {type: NodePort, ports: [{port: 80, targetPort: http}], selector: {a: b}}
---
apiVersion: v1
kind: Endpoints
metadata: {name: sample}
subsets: [{addresses: [{ip: 192.0.2.1}], ports: [{port: 80}]}]
---
apiVersion: v1
kind: Event
metadata: {name: sample}
involvedObject: {kind: Pod, name: sample, namespace: default}
firstTimestamp: "2001-02-03T04:05:06Z"
---
apiVersion: v1
kind: LimitRange
metadata: {name: sample, namespace: kube-public}
spec: {limits: [{type: Container, max: {cpu: 2}}]}
---
apiVersion: v1
kind: ResourceQuota
metadata: {name: sample, namespace: kube-node-lease}
spec: {hard: {pods: 10}}
---
apiVersion: v1
kind: Node
metadata: {name: sample}
spec: {podCIDR: 192.0.2.0/24, taints: [{key: a, effect: NoExecute, timeAdded: "9999-12-31T23:59:59Z"}]}
status: {capacity: {cpu: 2}, conditions: [{type: Ready, status: "True"}], images: [{sizeBytes: 9007199254740993}]}
---
apiVersion: v1
kind: PersistentVolume
metadata: {name: sample}
spec: {capacity: {storage: 1Gi}, accessModes: [ReadWriteOnce], csi: {driver: example.com, volumeHandle: a}}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: sample}
spec: {accessModes: [ReadWriteOnce], storageClassName: "", resources: {requests: {storage: 1Gi}}}
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: sample}
automountServiceAccountToken: false
---
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingWebhookConfiguration
metadata: {name: sample}
webhooks:
- name: a.example.com
  sideEffects: None
  admissionReviewVersions: [v1]
  clientConfig: {service: {namespace: a, name: a}}
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata: {name: sample}
webhooks:
- name: a.example.com
  sideEffects: None
  admissionReviewVersions: [v1]
  clientConfig: {service: {namespace: a, name: a}}
  rules: [{operations: [CREATE], apiGroups: [example.org], apiVersions: ["*"], resources: [none]}]
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {name: sample}
spec:
  matchConstraints: {resourceRules: [{operations: [CREATE], apiGroups: [example.org], apiVersions: [v1], resources: [a]}]}
  validations: [{expression: "true"}]
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: {name: sample}
spec: {policyName: none, validationActions: [Audit]}
---
apiVersion: admissionregistration.k8s.io/v1beta1
kind: MutatingAdmissionPolicy
metadata: {name: sample}
spec:
  matchConstraints: {resourceRules: [{operations: [CREATE], apiGroups: [example.org], apiVersions: [v1], resources: [a]}]}
  reinvocationPolicy: Never
  mutations: [{patchType: JSONPatch, jsonPatch: {expression: "[JSONPatch{op: 'remove', path: '/a'}]"}}]
---
apiVersion: admissionregistration.k8s.io/v1beta1
kind: MutatingAdmissionPolicyBinding
metadata: {name: sample}
spec: {policyName: none}
---
apiVersion: apps/v1
kind: ControllerRevision
metadata: {name: sample}
revision: 0
data: {spec: {$patch: replace, list: [1, 2.5, null]}}
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: sample}
spec:
  selector: {matchLabels: {a: b}}
  template: {metadata: {labels: {a: b}}, spec: {containers: [{name: app, image: app}]}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: sample}
spec:
  selector: {matchExpressions: [{key: a, operator: Exists}]}
  template: {metadata: {labels: {a: b}}, spec: {containers: [{name: app, image: app}]}}
---
apiVersion: apps/v1
kind: ReplicaSet
metadata: {name: sample}
spec:
  selector: {matchLabels: {a: b}}
  template: {metadata: {labels: {a: b}}, spec: {containers: [{name: app, image: app}]}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: sample}
spec:
  selector: {matchLabels: {a: b}}
  template: {metadata: {labels: {a: b}}, spec: {containers: [{name: app, image: app}]}}
  volumeClaimTemplates:
  - {metadata: {name: data}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}
---
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata: {name: sample}
spec:
  scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: sample}
  maxReplicas: 2
  metrics: [{type: Resource, resource: {name: memory, target: {type: AverageValue, averageValue: 1Gi}}}]
---
apiVersion: batch/v1
kind: CronJob
metadata: {name: sample}
spec:
  schedule: "*/5 * * * *"
  jobTemplate: {spec: {template: {spec: {restartPolicy: Never, containers: [{name: app, image: app}]}}}}
---
apiVersion: batch/v1
kind: Job
metadata: {name: sample}
spec:
  podFailurePolicy: {rules: [{action: FailJob, onExitCodes: {operator: In, values: [1, 2]}}]}
  template: {spec: {restartPolicy: Never, containers: [{name: app, image: app}]}}
---
apiVersion: certificates.k8s.io/v1
kind: CertificateSigningRequest
metadata: {name: sample}
spec:
  signerName: example.com/signer
  usages: [client auth]
  request: LS0tLS1CRUdJTiBDRVJUSUZJQ0FURSBSRVFVRVNULS0tLS0KTUlHTE1EOENBUUF3RERFS01BZ0dBMVVFQXd3QllUQXFNQVVHQXl0bGNBTWhBTWtjbHp2N3c4OGU4d3Z2Z3pISAplbVRkNFlDTytHRzU0K3FwNmlqQWF4WHBvQUF3QlFZREsyVndBMEVBcWp2MnRNMktNeDV3eG03dmlCbWxaUndxCkhXenpIbnR4SVR5UjJCdlZZcGVsZWRmZGNoUklNblpEdDNDVi8xRUVPWE5xbUYrelVqaDhCcy9DOW5rekF3PT0KLS0tLS1FTkQgQ0VSVElGSUNBVEUgUkVRVUVTVC0tLS0tCg==
---
apiVersion: certificates.k8s.io/v1beta1
kind: ClusterTrustBundle
metadata: {name: sample}
spec:
  trustBundle: |
    -----BEGIN CERTIFICATE-----
    MIIBLjCB4aADAgECAhR/uSrVxKCH3COcMyZNW9HaVAfkTzAFBgMrZXAwDDEKMAgG
    A1UEAwwBYTAgFw0yNjEyMjcxMzE4NTdaGA8yMTI2MTIwMzEzMTg1N1owDDEKMAgG
    A1UEAwwBYTAqMAUGAytlcAMhAMkclzv7w88e8wvvgzHHemTd4YCO+GG54+qp6ijA
    axXpo1MwUTAdBgNVHQ4EFgQUFIJDPlQgyXD23HZhCWxZbssCk6kwHwYDVR0jBBgw
    FoAUFIJDPlQgyXD23HZhCWxZbssCk6kwDwYDVR0TAQH/BAUwAwEB/zAFBgMrZXAD
    QQCV99Nj18wwqQEvECzXrYedfbC6eRV1KVHwCJ0fBUW3CbzjuzdQC6/tAn08neH9
    VRN+qfk4K8vZesPOJuCECkQO
    -----END CERTIFICATE-----
---
apiVersion: certificates.k8s.io/v1alpha1
kind: PodCertificateRequest
metadata: {name: sample}
spec:
  signerName: example.com/signer
  podName: a
  podUID: a
  serviceAccountName: a
  serviceAccountUID: a
  nodeName: a
  nodeUID: a
  pkixPublicKey: MCowBQYDK2VwAyEAyRyXO/vDzx7zC++DMcd6ZN3hgI74Ybnj6qnqKMBrFek=
  # The key's signature of `podUID`.
  proofOfPossession: z2kaV/ke7+uzTIlZeuX5IH2yJiNyo0nZzEYWVL0ZIVu+JfxUkZ9lvOVEl/3MfKfz4s9uCaTgRO3orZqEr8YFDQ==
---
apiVersion: coordination.k8s.io/v1beta1
kind: LeaseCandidate
metadata: {name: sample}
spec: {leaseName: a, binaryVersion: 1.0.0, strategy: example.com/any, renewTime: "2999-02-03T04:05:06.000700Z"}
---
apiVersion: coordination.k8s.io/v1
kind: Lease
metadata: {name: sample}
spec: {holderIdentity: "", leaseTransitions: 0, acquireTime: "1969-12-31T23:59:59.500000Z"}
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {name: sample}
addressType: IPv4
endpoints: [{addresses: [192.0.2.1]}]
---
apiVersion: events.k8s.io/v1
kind: Event
metadata: {name: sample-2}
eventTime: "2001-02-03T04:05:06.000000Z"
reportingController: example.com/test
reportingInstance: a
action: Test
reason: Test
type: Normal
regarding: {kind: Pod, name: sample, namespace: default}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: sample}
spec: {rules: [{http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: a, port: {number: 80}}}}]}}]}
---
apiVersion: networking.k8s.io/v1
kind: IngressClass
metadata: {name: sample}
spec: {controller: example.com/ingress}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: sample}
spec: {podSelector: {}, ingress: [{}, {ports: [{port: 80}], from: [{namespaceSelector: {}}]}]}
---
apiVersion: node.k8s.io/v1
kind: RuntimeClass
metadata: {name: sample}
handler: a
overhead: {podFixed: {cpu: 250m}}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: sample}
spec: {maxUnavailable: 0, selector: {}}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: sample}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: sample}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: sample}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: sample}
rules: [{apiGroups: [""], resources: ["*"], verbs: [get]}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: sample}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: sample}
subjects: [{kind: User, name: alice}]
---
apiVersion: resource.k8s.io/v1
kind: DeviceClass
metadata: {name: sample}
spec: {config: [{opaque: {driver: example.com, parameters: {a: [1]}}}]}
---
apiVersion: resource.k8s.io/v1alpha3
kind: DeviceTaintRule
metadata: {name: sample}
spec: {taint: {key: a, effect: NoSchedule, timeAdded: "2001-02-03T04:05:06Z"}}
---
apiVersion: resource.k8s.io/v1
kind: ResourceClaim
metadata: {name: sample}
spec: {devices: {requests: [{name: a, exactly: {deviceClassName: sample}}]}}
---
apiVersion: resource.k8s.io/v1
kind: ResourceClaimTemplate
metadata: {name: sample}
spec: {spec: {}}
---
apiVersion: resource.k8s.io/v1
kind: ResourceSlice
metadata: {name: sample}
spec:
  driver: example.com
  allNodes: true
  pool: {name: a, generation: 0, resourceSliceCount: 1}
  devices: [{name: a, attributes: {b: {bool: false}, i: {int: 0}}, capacity: {memory: {value: 1Gi}}}]
---
apiVersion: storage.k8s.io/v1
kind: CSIDriver
metadata: {name: sample}
spec: {tokenRequests: [{audience: ""}]}
---
apiVersion: storage.k8s.io/v1
kind: CSINode
metadata: {name: sample}
spec: {drivers: [{name: example.com, nodeID: a}]}
---
apiVersion: storage.k8s.io/v1
kind: CSIStorageCapacity
metadata: {name: sample}
storageClassName: sample
capacity: 1Ti
---
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: sample}
provisioner: example.com/disk
---
apiVersion: storage.k8s.io/v1
kind: VolumeAttachment
metadata: {name: sample}
spec: {attacher: example.com, nodeName: sample, source: {persistentVolumeName: sample}}
---
apiVersion: storage.k8s.io/v1
kind: VolumeAttributesClass
metadata: {name: sample}
driverName: example.com
parameters: {iops: "500"}
---
apiVersion: storagemigration.k8s.io/v1alpha1
kind: StorageVersionMigration
metadata: {name: sample}
spec: {resource: {version: v1, resource: secrets}}
