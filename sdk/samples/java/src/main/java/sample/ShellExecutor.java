package sample;

import java.io.IOException;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import org.apache.mesos.*;
import org.apache.mesos.Protos.*;

/** Runs the data of each task as a shell command. */
public class ShellExecutor implements Executor {
  private final Map<TaskID, Process> processes = new ConcurrentHashMap<>();

  public static void main(String[] args) {
    System.exit(new MesosExecutorDriver(new ShellExecutor()).run() == Status.DRIVER_STOPPED ? 0 : 1);
  }

  @Override
  public void launchTask(ExecutorDriver driver, TaskInfo task) {
    var id = task.getTaskId();
    try {
      var process = new ProcessBuilder("sh", "-c", task.getData().toStringUtf8()).inheritIO().start();
      processes.put(id, process);
      update(driver, id, TaskState.TASK_RUNNING, "");
      // Callbacks run one at a time, so do not wait here.
      process.onExit().thenRun(() -> {
        var state = process.exitValue() == 0 ? TaskState.TASK_FINISHED : TaskState.TASK_FAILED;
        var wasKilled = processes.remove(id) == null;
        update(driver, id, wasKilled ? TaskState.TASK_KILLED : state, "exit code " + process.exitValue());
      });
    } catch (IOException error) {
      update(driver, id, TaskState.TASK_FAILED, error.toString());
    }
  }

  @Override
  public void killTask(ExecutorDriver driver, TaskID id) {
    var process = processes.remove(id);
    if (process == null) return;
    process.descendants().forEach(ProcessHandle::destroyForcibly);
    process.destroyForcibly();
  }

  @Override
  public void shutdown(ExecutorDriver driver) {
    driver.stop();
  }

  @Override public void registered(ExecutorDriver driver, ExecutorInfo info, FrameworkInfo framework, SlaveInfo agent) {}
  @Override public void reregistered(ExecutorDriver driver, SlaveInfo agent) {}
  @Override public void disconnected(ExecutorDriver driver) {}
  @Override public void frameworkMessage(ExecutorDriver driver, byte[] data) {}
  @Override public void error(ExecutorDriver driver, String message) {}

  private static void update(ExecutorDriver driver, TaskID id, TaskState state, String message) {
    driver.sendStatusUpdate(TaskStatus.newBuilder().setTaskId(id).setState(state).setMessage(message).build());
  }
}
