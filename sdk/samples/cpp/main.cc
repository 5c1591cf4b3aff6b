// Runs a shell command several times.

#include <grpcpp/grpcpp.h>

#include <iostream>
#include <set>
#include <sstream>
#include <thread>

#include "mezzo/v1/scheduler_service.grpc.pb.h"

using namespace mezzo::v1;
using namespace mezzo::v1::scheduler;

const std::map<std::string, double> kDemand = {{"cpus", 0.5}, {"mem", 32}};

class Batch {
 public:
  Batch(int count, std::string command) : waiting_(count), command_(std::move(command)) {
    const char* user = std::getenv("USER");
    framework_.set_name("cpp-sample");
    framework_.set_user(user ? user : "nobody");
    framework_.set_failover_timeout(60);
  }

  bool failed() const { return failed_; }
  bool done() const { return failed_ || (waiting_ == 0 && active_.empty()); }

  // Subscribes, and handles events until the stream ends. A master that is not the leader ends it at once.
  void Serve(const std::string& master) {
    auto stub = Scheduler::NewStub(grpc::CreateChannel(master, grpc::InsecureChannelCredentials()));
    grpc::ClientContext context;
    stream_ = stub->Connect(&context);
    Call call;
    *call.mutable_subscribe()->mutable_framework_info() = framework_;
    Send(Call::SUBSCRIBE, call);
    for (ConnectResponse response; stream_->Read(&response);) {
      if (response.result().code() >= 400) std::cerr << response.result().message() << '\n';
      if (done()) continue;  // The master ends the stream after TEARDOWN.
      Handle(response.event());
      if (done()) Send(Call::TEARDOWN, {});
    }
    if (auto status = stream_->Finish(); !status.ok()) std::cerr << master << ": " << status.error_message() << '\n';
    stream_.reset();
  }

 private:
  void Handle(const Event& event) {
    if (event.has_subscribed()) {
      *framework_.mutable_id() = event.subscribed().framework_id();
      Call call;
      auto* reconcile = call.mutable_reconcile();
      for (const auto& id : active_) reconcile->add_tasks()->mutable_task_id()->set_value(id);
      Send(Call::RECONCILE, call);
    } else if (event.has_offers()) {
      for (const auto& offer : event.offers().offers()) Accept(offer);
    } else if (event.has_update()) {
      Update(event.update().status());
    } else if (event.has_error()) {
      std::cerr << event.error().message() << '\n';
      failed_ = true;
    }
  }

  // Launches as many tasks as fit. Launching no task declines the offer.
  void Accept(const Offer& offer) {
    std::map<std::string, double> offered;
    for (const auto& resource : offer.resources()) offered[resource.name()] += resource.scalar().value();
    int count = waiting_;
    for (const auto& [name, value] : kDemand) count = std::min(count, static_cast<int>(offered[name] / value));

    Call call;
    *call.mutable_accept()->add_offer_ids() = offer.id();
    auto* operation = call.mutable_accept()->add_operations();
    operation->set_type(Offer::Operation::LAUNCH);
    auto* launch = operation->mutable_launch();
    for (; count > 0; count--, waiting_--) {
      auto* task = launch->add_task_infos();
      task->set_name("task-" + std::to_string(++launched_));
      task->mutable_task_id()->set_value(task->name());
      task->mutable_command()->set_value(command_);
      *task->mutable_agent_id() = offer.agent_id();
      for (const auto& [name, value] : kDemand) {
        auto* resource = task->add_resources();
        resource->set_name(name);
        resource->set_type(Value::SCALAR);
        resource->mutable_scalar()->set_value(value);
      }
      active_.insert(task->name());
    }
    Send(Call::ACCEPT, call);
  }

  void Update(const TaskStatus& status) {
    if (status.has_uuid()) {
      Call call;
      *call.mutable_acknowledge()->mutable_agent_id() = status.agent_id();
      *call.mutable_acknowledge()->mutable_task_id() = status.task_id();
      call.mutable_acknowledge()->set_uuid(status.uuid());
      Send(Call::ACKNOWLEDGE, call);
    }
    const auto& id = status.task_id().value();
    if (active_.count(id) == 0) return;  // An update can arrive twice.
    std::cout << id << ": " << TaskState_Name(status.state()) << ' ' << status.message() << std::endl;
    switch (status.state()) {
      case TASK_STAGING: case TASK_STARTING: case TASK_RUNNING: return;
      case TASK_FINISHED: break;
      case TASK_LOST: waiting_++; break;
      default: failed_ = true;
    }
    active_.erase(id);
  }

  // If the stream is broken, the next read fails.
  void Send(Call::Type type, Call call) {
    call.set_type(type);
    if (framework_.has_id()) *call.mutable_framework_id() = framework_.id();
    ConnectRequest request;
    *request.mutable_call() = std::move(call);
    stream_->Write(request);
  }

  int waiting_;
  std::string command_;
  int launched_ = 0;
  bool failed_ = false;
  std::set<std::string> active_;
  FrameworkInfo framework_;
  std::unique_ptr<grpc::ClientReaderWriter<ConnectRequest, ConnectResponse>> stream_;
};

int main(int argc, char** argv) {
  if (argc != 4 || std::atoi(argv[2]) < 1) {
    std::cerr << "usage: sample MASTERS COUNT COMMAND\n";
    return 2;
  }
  Batch batch(std::atoi(argv[2]), argv[3]);
  for (;; std::this_thread::sleep_for(std::chrono::milliseconds(500))) {
    std::istringstream masters(argv[1]);
    for (std::string master; std::getline(masters, master, ',');) {
      batch.Serve(master);
      if (batch.done()) return batch.failed() ? 1 : 0;
    }
  }
}
