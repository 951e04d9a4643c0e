# The definition of the custom resource that the other files use.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: things.example.com}
spec:
  group: example.com
  scope: Namespaced
  names: {kind: Thing, plural: things}
  versions:
  - name: v1
    served: true
    storage: true
    schema:
      openAPIV3Schema:
        type: object
        properties:
          spec: {type: object, x-kubernetes-preserve-unknown-fields: true}
          size: {type: number, maximum: 1.5, enum: [0.5, 1]}
          tags: {type: object, additionalProperties: {type: array, items: {type: string}}}
