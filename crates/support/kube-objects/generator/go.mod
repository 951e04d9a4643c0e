module stele/kube-objects/generator

go 1.26
