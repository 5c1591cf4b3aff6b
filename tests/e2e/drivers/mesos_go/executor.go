// An executor on the v0 driver of mesos-go. Its tasks run until they are killed, and it echoes framework messages.
package main

import (
	"flag"
	"log"
	"net"

	"github.com/mesos/mesos-go/api/v0/executor"
	mesos "github.com/mesos/mesos-go/api/v0/mesosproto"
)

type driver = executor.ExecutorDriver

type echo struct{}

func report(d driver, task *mesos.TaskID, state mesos.TaskState) {
	d.SendStatusUpdate(&mesos.TaskStatus{TaskId: task, State: &state})
}

func (echo) LaunchTask(d driver, task *mesos.TaskInfo) {
	report(d, task.TaskId, mesos.TaskState_TASK_RUNNING)
}

func (echo) KillTask(d driver, task *mesos.TaskID) {
	report(d, task, mesos.TaskState_TASK_KILLED)
}

func (echo) FrameworkMessage(d driver, text string) {
	if text == "exit" {
		log.Fatal("exiting on request")
	}
	d.SendFrameworkMessage("echo " + text)
}

func (echo) Registered(driver, *mesos.ExecutorInfo, *mesos.FrameworkInfo, *mesos.SlaveInfo) {}

func (echo) Reregistered(driver, *mesos.SlaveInfo) {}
func (echo) Disconnected(driver)                   {}
func (echo) Shutdown(driver)                       {}
func (echo) Error(_ driver, text string)           { log.Fatal(text) }

func main() {
	flag.Set("logtostderr", "true")
	config := executor.DriverConfig{Executor: echo{}, BindingAddress: net.IPv4(127, 0, 0, 1), HostnameOverride: "localhost"}
	d, err := executor.NewMesosExecutorDriver(config)
	if err == nil {
		_, err = d.Run()
	}
	if err != nil {
		log.Fatal(err)
	}
}
