module stele/interop/sortcheck

go 1.27.0
