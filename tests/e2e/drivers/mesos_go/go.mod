module v0-executor

go 1.19

replace github.com/mesos/mesos-go => ./mesos-go

require (
	github.com/gogo/protobuf v1.3.2
	github.com/mesos/mesos-go v0.0.6
	github.com/prometheus/client_golang v0.9.4
)

require (
	github.com/golang/glog v1.2.5 // indirect
	github.com/google/uuid v1.0.0 // indirect
	github.com/pborman/uuid v1.2.1 // indirect
	github.com/pquerna/ffjson v0.0.0-20190930134022-aa0246cd15f7 // indirect
	golang.org/x/net v0.0.0-20201021035429-f5854403a974 // indirect
)
