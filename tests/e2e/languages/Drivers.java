import static org.apache.mesos.Protos.Status.*;
import static org.apache.mesos.Protos.TaskState.*;

import java.lang.reflect.Proxy;
import java.util.*;
import java.util.concurrent.*;
import java.util.function.*;
import org.apache.mesos.*;
import org.apache.mesos.Executor;
import org.apache.mesos.Protos.*;

/** Uses the scheduler driver and the executor driver. Lines on stdout ask the test to stop or start a daemon. */
public class Drivers {
  record Callback(String method, Object[] arguments) {}

  static final Filters NO_REFUSAL = Filters.newBuilder().setRefuseSeconds(0).build();
  static final ExecutorID EXECUTOR = ExecutorID.newBuilder().setValue("java").build();
  static final BlockingQueue<Callback> arriving = new LinkedBlockingQueue<>();
  static final List<Callback> unclaimed = new ArrayList<>();
  static final FrameworkInfo.Builder framework =
      FrameworkInfo.newBuilder().setName("jni").setUser("").setCheckpoint(true).setFailoverTimeout(600);
  static String master;
  static MesosSchedulerDriver driver;

  public static void main(String[] args) throws Exception {
    if (args.length == 0) System.exit(new MesosExecutorDriver(proxy(Executor.class, Drivers::execute)).run().getNumber());
    master = args[0];
    MesosNativeLibrary.load();
    assert MesosNativeLibrary.version().minor == 11;
    newDriver("wrong", true).start();
    await("error", arguments -> arguments[1].toString().contains("401"));

    driver = newDriver("secret", false);
    assert driver.reviveOffers() == DRIVER_NOT_STARTED && driver.start() == DRIVER_RUNNING;
    framework.setId((FrameworkID) await("registered")[1]);
    assertThrows("is null", () -> driver.killTask(null));
    driver.requestResources(List.of());
    driver.declineOffer(offer().getId(), Filters.newBuilder().setRefuseSeconds(3600).build());
    driver.suppressOffers();
    driver.reviveOffers();
    if (args[1].equals("1.11.0")) useNewerMethods();
    runExecutor();
    surviveMasterRestart();
    failOverAndTearDown();
    abortOnException();
    // A driver that is still running must not keep the JVM alive.
    newDriver("secret", true).start();
    await("registered");
  }

  static void useNewerMethods() throws Exception {
    var constraints = org.apache.mesos.scheduler.Protos.OfferConstraints.getDefaultInstance();
    var offer = offer();
    driver.updateFramework(framework.setPrincipal("java").build(), List.of(), constraints);
    driver.suppressOffers(List.of("*"));
    driver.declineOffer(offer.getId(), NO_REFUSAL);
    driver.updateFramework(framework.build(), List.of());
    driver.declineOffer(offer().getId(), Filters.newBuilder().setRefuseSeconds(3600).build());
    driver.reviveOffers(List.of("*"));
  }

  static void runExecutor() throws Exception {
    var command = CommandInfo.newBuilder().setValue(System.getProperty("java.home") + "/bin/java -Xint -Xmx32m Drivers");
    for (var name : List.of("CLASSPATH", "MESOS_NATIVE_JAVA_LIBRARY")) {
      command.getEnvironmentBuilder().addVariablesBuilder().setName(name).setValue(System.getenv(name));
    }
    var offer = offer();
    var task = task("custom", offer).setExecutor(ExecutorInfo.newBuilder().setExecutorId(EXECUTOR).setCommand(command));
    driver.launchTasks(offer.getId(), List.of(task.clearCommand().build()), NO_REFUSAL);
    update("custom", TASK_RUNNING);
    byte[] data = {0, -1, 10};
    driver.sendFrameworkMessage(EXECUTOR, offer.getSlaveId(), data);
    assert Arrays.equals((byte[]) await("frameworkMessage")[3], data);
    System.out.println("restart agent");
    await("statusUpdate", arguments -> ((TaskStatus) arguments[1]).getMessage().equals("reregistered"));
    driver.killTask(task.getTaskId());
    update("custom", TASK_KILLED);
    assert (int) await("executorLost")[3] == DRIVER_STOPPED_VALUE << 8;
  }

  static void surviveMasterRestart() throws Exception {
    var offer = offer();
    System.out.println("kill master");
    await("disconnected");
    driver.launchTasks(List.of(offer.getId()), List.of(task("unsent", offer).build()));
    assert update("unsent", TASK_LOST).getReason() == TaskStatus.Reason.REASON_MASTER_DISCONNECTED;
    unclaimed.clear();
    System.out.println("start master");
    await("reregistered");
  }

  static void failOverAndTearDown() throws Exception {
    var offer = offer();
    var launch = Offer.Operation.newBuilder().setType(Offer.Operation.Type.LAUNCH);
    launch.getLaunchBuilder().addTaskInfos(task("kept", offer));
    driver.acceptOffers(List.of(offer.getId()), List.of(launch.build()), NO_REFUSAL);
    var running = update("kept", TASK_RUNNING);
    assert driver.stop(true) == DRIVER_STOPPED && driver.join() == DRIVER_STOPPED;

    var successor = newDriver("secret", true);
    successor.start();
    await("registered");
    assertThrows("implicitAcknowledgements", () -> successor.acknowledgeStatusUpdate(running));
    successor.reconcileTasks(List.of(running));
    update("kept", TASK_RUNNING);
    assert successor.abort() == DRIVER_ABORTED && successor.stop() == DRIVER_ABORTED;
    assert newDriver("secret", true).run() == DRIVER_ABORTED;
    await("error", arguments -> arguments[1].toString().contains("Framework has been removed"));
    framework.clearId();
  }

  static void abortOnException() {
    var throwing = proxy(Scheduler.class, callback -> { throw new IllegalStateException("thrown by a callback"); });
    assert new MesosSchedulerDriver(throwing, framework.build(), master, credential("secret")).run() == DRIVER_ABORTED;
    System.gc();
    System.runFinalization();
  }

  /** The executor's callbacks. */
  static void execute(Callback callback) {
    var driver = (ExecutorDriver) callback.arguments[0];
    var status = TaskStatus.newBuilder().setTaskId(TaskID.newBuilder().setValue("custom")).setMessage(callback.method);
    switch (callback.method) {
      case "launchTask", "reregistered" -> driver.sendStatusUpdate(status.setState(TASK_RUNNING).build());
      case "frameworkMessage" -> driver.sendFrameworkMessage((byte[]) callback.arguments[1]);
      case "killTask" -> {
        driver.sendStatusUpdate(status.setState(TASK_KILLED).build());
        driver.stop();
      }
    }
  }

  static MesosSchedulerDriver newDriver(String secret, boolean acknowledgesImplicitly) {
    var scheduler = proxy(Scheduler.class, callback -> {
      if (!acknowledgesImplicitly && callback.method.equals("statusUpdate")) {
        ((SchedulerDriver) callback.arguments[0]).acknowledgeStatusUpdate((TaskStatus) callback.arguments[1]);
      }
      arriving.add(callback);
    });
    return new MesosSchedulerDriver(scheduler, framework.build(), master, acknowledgesImplicitly, credential(secret));
  }

  static Credential credential(String secret) {
    return Credential.newBuilder().setPrincipal("java").setSecret(secret).build();
  }

  static TaskInfo.Builder task(String id, Offer offer) {
    var task = TaskInfo.newBuilder().setName(id).setTaskId(TaskID.newBuilder().setValue(id));
    task.setSlaveId(offer.getSlaveId()).addAllResources(offer.getResourcesList());
    return task.setCommand(CommandInfo.newBuilder().setValue("sleep 1000"));
  }

  static Offer offer() throws Exception {
    return (Offer) ((List<?>) await("resourceOffers")[1]).get(0);
  }

  static TaskStatus update(String task, TaskState state) throws Exception {
    Predicate<TaskStatus> matches = status -> status.getTaskId().getValue().equals(task) && status.getState() == state;
    return (TaskStatus) await("statusUpdate", arguments -> matches.test((TaskStatus) arguments[1]))[1];
  }

  static Object[] await(String method) throws Exception {
    return await(method, arguments -> true);
  }

  /** Removes the first matching callback, and returns its arguments. */
  static Object[] await(String method, Predicate<Object[]> matches) throws Exception {
    for (int index = 0; ; index++) {
      if (index == unclaimed.size()) {
        var next = arriving.poll(60, TimeUnit.SECONDS);
        assert next != null : "no " + method + " in " + unclaimed.stream().map(c -> Arrays.toString(c.arguments)).toList();
        unclaimed.add(next);
      }
      var callback = unclaimed.get(index);
      if (callback.method.equals(method) && matches.test(callback.arguments)) return unclaimed.remove(index).arguments;
    }
  }

  static <T> T proxy(Class<T> type, Consumer<Callback> handler) {
    return type.cast(Proxy.newProxyInstance(type.getClassLoader(), new Class<?>[] {type}, (self, method, arguments) -> {
      handler.accept(new Callback(method.getName(), arguments));
      return null;
    }));
  }

  static void assertThrows(String text, Runnable call) {
    try {
      call.run();
      assert false : "expected an exception with: " + text;
    } catch (RuntimeException error) {
      assert error.getMessage().contains(text) : error;
    }
  }
}
