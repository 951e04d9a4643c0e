# Values for Apache's APISIX chart. APISIX uses the prefix /apisix, and reads the password from a Secret in its own
# namespace. It uses the JSON API, which rejects client certificates with a common name once authentication is on, so
# set tls.client.clientCertAuth=false in Stele's chart if you enable TLS.
etcd: {enabled: false}
externalEtcd:
  host: ["http://etcd.default.svc.cluster.local:2379"]
  user: apisix
  existingSecret: apisix-etcd-password
  secretPasswordKey: password
