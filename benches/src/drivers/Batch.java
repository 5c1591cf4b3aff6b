import java.util.*;
import org.apache.mesos.*;
import org.apache.mesos.Protos.*;

/** Usage: Batch MASTER COUNT. Runs COUNT tasks, and prints the seconds from the first offer to the last update. */
public class Batch implements Scheduler {
  static final Map<String, Double> DEMAND = Map.of("cpus", 0.1, "mem", 32.0);
  final Deque<TaskInfo.Builder> waiting = new ArrayDeque<>();
  int unfinished;
  Long begin;

  public static void main(String[] args) {
    var batch = new Batch();
    while (batch.unfinished < Integer.parseInt(args[1])) batch.waiting.add(newTask(batch.unfinished++));
    new MesosSchedulerDriver(batch, FrameworkInfo.newBuilder().setUser("root").setName("bench").build(), args[0]).run();
  }

  static TaskInfo.Builder newTask(int number) {
    var task = TaskInfo.newBuilder().setName("bench").setTaskId(TaskID.newBuilder().setValue("task." + number));
    DEMAND.forEach((name, amount) ->
        task.addResourcesBuilder().setName(name).setType(Value.Type.SCALAR).getScalarBuilder().setValue(amount));
    return task.setCommand(CommandInfo.newBuilder().setShell(false).setValue("/bin/true").addArguments("/bin/true"));
  }

  public void resourceOffers(SchedulerDriver driver, List<Offer> offers) {
    if (begin == null) begin = System.nanoTime();
    for (var offer : offers) {
      if (waiting.isEmpty()) return;
      var free = new HashMap<String, Double>();
      for (var resource : offer.getResourcesList()) free.put(resource.getName(), resource.getScalar().getValue());
      int count = waiting.size();
      for (var name : DEMAND.keySet()) count = Math.min(count, (int) (free.getOrDefault(name, 0.0) / DEMAND.get(name) + 1e-3));
      var tasks = new ArrayList<TaskInfo>();
      while (tasks.size() < count) tasks.add(waiting.remove().setSlaveId(offer.getSlaveId()).build());
      driver.launchTasks(List.of(offer.getId()), tasks, Filters.newBuilder().setRefuseSeconds(count > 0 ? 0 : 5).build());
    }
  }

  public void statusUpdate(SchedulerDriver driver, TaskStatus status) {
    if (status.getState() == TaskState.TASK_STARTING || status.getState() == TaskState.TASK_RUNNING) return;
    if (status.getState() != TaskState.TASK_FINISHED) throw new IllegalStateException(status.toString());
    if (--unfinished == 0) {
      System.out.println((System.nanoTime() - begin) / 1e9);
      driver.stop();
    }
  }

  public void registered(SchedulerDriver driver, FrameworkID id, MasterInfo master) {}
  public void reregistered(SchedulerDriver driver, MasterInfo master) {}
  public void disconnected(SchedulerDriver driver) {}
  public void offerRescinded(SchedulerDriver driver, OfferID offer) {}
  public void frameworkMessage(SchedulerDriver driver, ExecutorID executor, SlaveID agent, byte[] data) {}
  public void slaveLost(SchedulerDriver driver, SlaveID agent) {}
  public void executorLost(SchedulerDriver driver, ExecutorID executor, SlaveID agent, int status) {}
  public void error(SchedulerDriver driver, String message) {}
}
