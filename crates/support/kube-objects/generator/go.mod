module stele/kube-objects/generator

go 1.27.0
