# The users and roles of a new cluster. The common name of a client's certificate is its user name, so these users
# need no passwords. To change a running cluster, edit this file and run `etcdctl auth apply` with it.
users:
  - {name: root, no-password: true, roles: [root]}
# An application that may read and write the keys that start with /app/. `etcdutl cert issue app` makes its certificate.
#  - {name: app, no-password: true, roles: [app]}
#roles:
#  - name: app
#    permissions:
#      - {access: readwrite, prefix: /app/}
