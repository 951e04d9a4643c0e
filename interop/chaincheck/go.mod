module stele/interop/chaincheck

go 1.26
