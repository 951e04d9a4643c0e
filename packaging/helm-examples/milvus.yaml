# Values for Milvus' chart. Milvus uses the prefix by-dev, unless you have changed etcd.rootPath.
etcd: {enabled: false}
externalEtcd:
  enabled: true
  endpoints: ["etcd.default.svc.cluster.local:2379"]
extraConfigFiles:
  user.yaml: |
    etcd:
      auth: {enabled: true, userName: milvus, password: PASSWORD}
