package sample;

import com.google.protobuf.ByteString;
import java.io.File;
import java.util.*;
import org.apache.mesos.*;
import org.apache.mesos.Protos.*;

/** Runs a shell command several times, in tasks of {@link ShellExecutor}. */
public class BatchScheduler implements Scheduler {
  private final String command;
  private final Map<TaskID, TaskStatus> active = new HashMap<>();
  private int waiting;
  private int launched;

  BatchScheduler(int count, String command) {
    this.waiting = count;
    this.command = command;
  }

  public static void main(String[] args) {
    if (args.length != 3 || !args[1].matches("[1-9][0-9]*")) {
      System.err.println("usage: sample.BatchScheduler MASTERS COUNT COMMAND");
      System.exit(2);
    }
    // An empty user means the current user.
    var framework = FrameworkInfo.newBuilder().setName("java-sample").setUser("").setFailoverTimeout(60);
    var scheduler = new BatchScheduler(Integer.parseInt(args[1]), args[2]);
    var driver = new MesosSchedulerDriver(scheduler, framework.setCheckpoint(true).build(), args[0], false);
    var status = driver.run();
    driver.stop();
    System.exit(status == Status.DRIVER_STOPPED ? 0 : 1);
  }

  @Override
  public void resourceOffers(SchedulerDriver driver, List<Offer> offers) {
    for (var offer : offers) {
      // Leave room for the executor, which the first task on an agent starts.
      if (waiting == 0 || amount(offer, "cpus") < 0.6 || amount(offer, "mem") < 288) {
        driver.declineOffer(offer.getId());
        continue;
      }
      var id = TaskID.newBuilder().setValue("task-" + ++launched).build();
      var task = TaskInfo.newBuilder().setTaskId(id).setName(id.getValue()).setSlaveId(offer.getSlaveId())
          .addResources(scalar("cpus", 0.5)).addResources(scalar("mem", 32))
          .setExecutor(executor()).setData(ByteString.copyFromUtf8(command));
      waiting--;
      active.put(id, TaskStatus.newBuilder().setTaskId(id).setState(TaskState.TASK_STAGING).build());
      var offerRestAgain = Filters.newBuilder().setRefuseSeconds(0).build();
      driver.launchTasks(List.of(offer.getId()), List.of(task.build()), offerRestAgain);
    }
  }

  @Override
  public void statusUpdate(SchedulerDriver driver, TaskStatus status) {
    driver.acknowledgeStatusUpdate(status);
    if (!active.containsKey(status.getTaskId())) return; // An update can arrive twice.
    System.out.println(status.getTaskId().getValue() + ": " + status.getState() + " " + status.getMessage());
    switch (status.getState()) {
      case TASK_STAGING: case TASK_STARTING: case TASK_RUNNING: return;
      case TASK_FINISHED: break;
      case TASK_LOST: waiting++; break;
      default: driver.abort(); return;
    }
    active.remove(status.getTaskId());
    if (waiting == 0 && active.isEmpty()) driver.stop();
  }

  @Override
  public void reregistered(SchedulerDriver driver, MasterInfo master) {
    driver.reconcileTasks(active.values());
  }

  @Override public void registered(SchedulerDriver driver, FrameworkID id, MasterInfo master) {}
  @Override public void disconnected(SchedulerDriver driver) {}
  @Override public void offerRescinded(SchedulerDriver driver, OfferID offer) {}
  @Override public void frameworkMessage(SchedulerDriver driver, ExecutorID executor, SlaveID agent, byte[] data) {}
  @Override public void slaveLost(SchedulerDriver driver, SlaveID agent) {}
  @Override public void executorLost(SchedulerDriver driver, ExecutorID executor, SlaveID agent, int status) {}
  @Override public void error(SchedulerDriver driver, String message) {}

  /** The agents need Java, this jar and the native library at the same paths as this machine. */
  private static ExecutorInfo.Builder executor() {
    var java = System.getProperty("java.home") + "/bin/java";
    var jar = new File(System.getProperty("java.class.path")).getAbsolutePath();
    var library = Environment.Variable.newBuilder()
        .setName("MESOS_NATIVE_JAVA_LIBRARY").setValue(System.getenv("MESOS_NATIVE_JAVA_LIBRARY"));
    var command = CommandInfo.newBuilder().setShell(false).setValue(java)
        .addAllArguments(List.of(java, "-Xmx32m", "-cp", jar, ShellExecutor.class.getName()))
        .setEnvironment(Environment.newBuilder().addVariables(library));
    return ExecutorInfo.newBuilder().setExecutorId(ExecutorID.newBuilder().setValue("shell")).setCommand(command)
        .addResources(scalar("cpus", 0.1)).addResources(scalar("mem", 256));
  }

  private static Resource.Builder scalar(String name, double value) {
    var scalar = Value.Scalar.newBuilder().setValue(value);
    return Resource.newBuilder().setName(name).setType(Value.Type.SCALAR).setScalar(scalar);
  }

  private static double amount(Offer offer, String name) {
    var matching = offer.getResourcesList().stream().filter(resource -> resource.getName().equals(name));
    return matching.mapToDouble(resource -> resource.getScalar().getValue()).sum();
  }
}
