apiVersion: v2
name: stele
description: A cluster of Stele, a drop-in replacement for etcd, that forms and heals itself
type: application
# Stele's version, and the image tag of that version.
version: 0.2.0
appVersion: 3.7.5-stele.0.2.0
keywords: [etcd]
