// Sample runs a shell command several times.
package main

//go:generate go build -o build/ tool
//go:generate sh -c "protoc -I ../../../proto --plugin=build/protoc-gen-go --plugin=build/protoc-gen-go-grpc --go_out=module=mezzo:. --go-grpc_out=module=mezzo:. ../../../proto/mezzo/v1/*.proto"

import (
	"cmp"
	"context"
	"fmt"
	"log"
	"os"
	"strconv"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/protobuf/proto"

	mezzo "mezzo/v1"
	"mezzo/v1/scheduler"
)

var demand = map[string]float64{"cpus": 0.5, "mem": 32}

type batch struct {
	command           string
	waiting, launched int
	failed            bool
	active            map[string]bool
	framework         *mezzo.FrameworkInfo
	stream            scheduler.Scheduler_ConnectClient
}

func main() {
	if len(os.Args) != 4 {
		log.Fatal("usage: sample MASTERS COUNT COMMAND")
	}
	count, err := strconv.Atoi(os.Args[2])
	if err != nil || count < 1 {
		log.Fatalf("invalid COUNT %q: must be a positive number", os.Args[2])
	}
	b := batch{command: os.Args[3], waiting: count, active: map[string]bool{}, framework: &mezzo.FrameworkInfo{
		Name:            proto.String("go-sample"),
		User:            proto.String(cmp.Or(os.Getenv("USER"), "nobody")),
		FailoverTimeout: proto.Float64(60),
	}}
	masters := strings.Split(os.Args[1], ",")
	for attempt := 0; !b.done(); attempt++ {
		if err := b.serve(masters[attempt%len(masters)]); !b.done() {
			log.Print(err)
			time.Sleep(200 * time.Millisecond)
		}
	}
	if b.failed {
		os.Exit(1)
	}
}

func (b *batch) done() bool { return b.failed || b.waiting+len(b.active) == 0 }

// serve subscribes, and handles events until the stream ends. A master that is not the leader ends it at once.
func (b *batch) serve(master string) error {
	connection, err := grpc.NewClient(master, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		return err
	}
	defer connection.Close()
	if b.stream, err = scheduler.NewSchedulerClient(connection).Connect(context.Background()); err != nil {
		return err
	}
	b.send(scheduler.Call_SUBSCRIBE, &scheduler.Call{Subscribe: &scheduler.Call_Subscribe{FrameworkInfo: b.framework}})
	for {
		response, err := b.stream.Recv()
		switch {
		case err != nil:
			return err
		case response.GetResult().GetCode() >= 400:
			log.Print(response.GetResult().GetMessage())
		case !b.done():
			if b.handle(response.GetEvent()); b.done() {
				b.send(scheduler.Call_TEARDOWN, &scheduler.Call{}) // The master then ends the stream.
			}
		}
	}
}

func (b *batch) handle(event *scheduler.Event) {
	switch event.GetType() {
	case scheduler.Event_SUBSCRIBED:
		b.framework.Id = event.Subscribed.FrameworkId
		reconcile := &scheduler.Call_Reconcile{}
		for id := range b.active {
			reconcile.Tasks = append(reconcile.Tasks, &scheduler.Call_Reconcile_Task{TaskId: &mezzo.TaskID{Value: &id}})
		}
		b.send(scheduler.Call_RECONCILE, &scheduler.Call{Reconcile: reconcile})
	case scheduler.Event_OFFERS:
		for _, offer := range event.Offers.Offers {
			b.accept(offer)
		}
	case scheduler.Event_UPDATE:
		b.update(event.Update.Status)
	case scheduler.Event_ERROR:
		log.Fatal(event.Error.GetMessage())
	}
}

// accept launches as many tasks as fit. Launching no task declines the offer.
func (b *batch) accept(offer *mezzo.Offer) {
	offered := map[string]float64{}
	for _, resource := range offer.Resources {
		offered[resource.GetName()] += resource.GetScalar().GetValue()
	}
	count := b.waiting
	var resources []*mezzo.Resource
	for name, value := range demand {
		count = min(count, int(offered[name]/value))
		scalar := &mezzo.Value_Scalar{Value: &value}
		resources = append(resources, &mezzo.Resource{Name: &name, Type: mezzo.Value_SCALAR.Enum(), Scalar: scalar})
	}
	launch := &mezzo.Offer_Operation_Launch{}
	for range count {
		b.waiting--
		b.launched++
		id := fmt.Sprint("task-", b.launched)
		b.active[id] = true
		launch.TaskInfos = append(launch.TaskInfos, &mezzo.TaskInfo{
			Name: &id, TaskId: &mezzo.TaskID{Value: &id}, AgentId: offer.AgentId,
			Resources: resources, Command: &mezzo.CommandInfo{Value: &b.command},
		})
	}
	b.send(scheduler.Call_ACCEPT, &scheduler.Call{Accept: &scheduler.Call_Accept{
		OfferIds:   []*mezzo.OfferID{offer.Id},
		Operations: []*mezzo.Offer_Operation{{Type: mezzo.Offer_Operation_LAUNCH.Enum(), Launch: launch}},
	}})
}

func (b *batch) update(status *mezzo.TaskStatus) {
	if status.Uuid != nil {
		acknowledge := &scheduler.Call_Acknowledge{AgentId: status.AgentId, TaskId: status.TaskId, Uuid: status.Uuid}
		b.send(scheduler.Call_ACKNOWLEDGE, &scheduler.Call{Acknowledge: acknowledge})
	}
	id := status.TaskId.GetValue()
	if !b.active[id] {
		return // An update can arrive twice.
	}
	fmt.Printf("%s: %s %s\n", id, status.GetState(), status.GetMessage())
	switch status.GetState() {
	case mezzo.TaskState_TASK_STAGING, mezzo.TaskState_TASK_STARTING, mezzo.TaskState_TASK_RUNNING:
		return
	case mezzo.TaskState_TASK_FINISHED:
	case mezzo.TaskState_TASK_LOST:
		b.waiting++
	default:
		b.failed = true
	}
	delete(b.active, id)
}

func (b *batch) send(kind scheduler.Call_Type, call *scheduler.Call) {
	call.Type, call.FrameworkId = &kind, b.framework.Id
	_ = b.stream.Send(&scheduler.ConnectRequest{Call: call}) // If the stream is broken, Recv returns the error.
}
