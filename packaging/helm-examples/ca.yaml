# Settings for the Certificate of a cert-manager CA that issues the chart's certificates.
#
# When cert-manager renews a CA, each member's Secret keeps the old ca.crt until that Secret is renewed too, which can
# take 90 days. So renew the CA at least 90 days before it expires, and keep its private key. If the old CA expires
# sooner, run `cmctl renew etcd-peer` or `cmctl renew etcd-server` after its renewal, and likewise for the clients.
spec:
  isCA: true
  duration: 87600h
  renewBefore: 8760h
  privateKey: {rotationPolicy: Never}
