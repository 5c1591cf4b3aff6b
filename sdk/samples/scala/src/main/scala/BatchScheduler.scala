package sample

import org.apache.mesos.{MesosSchedulerDriver, Scheduler, SchedulerDriver}
import org.apache.mesos.Protos._
import org.apache.mesos.Protos.TaskState._
import scala.jdk.CollectionConverters._

/** Runs a shell command several times. The driver acknowledges each update when `statusUpdate` returns. */
class BatchScheduler(private var waiting: Int, command: String) extends Scheduler {
  private val demand = Map("cpus" -> 0.5, "mem" -> 32.0)
  private val ids = Iterator.from(1).map(n => TaskID.newBuilder.setValue(s"task-$n").build)
  private var active = Set.empty[TaskID]

  def resourceOffers(driver: SchedulerDriver, offers: java.util.List[Offer]): Unit = offers.forEach { offer =>
    def amount(name: String) = offer.getResourcesList.asScala.filter(_.getName == name).map(_.getScalar.getValue).sum
    val room = demand.map { case (name, value) => amount(name) / value }.min.toInt
    val tasks = List.fill(room min waiting)(newTask(offer))
    waiting -= tasks.size
    active ++= tasks.map(_.getTaskId)
    // Launching no task declines the offer.
    driver.launchTasks(List(offer.getId).asJava, tasks.asJava)
  }

  // An update can arrive twice, so ignore tasks that have already ended.
  def statusUpdate(driver: SchedulerDriver, status: TaskStatus): Unit = if (active(status.getTaskId)) {
    println(s"${status.getTaskId.getValue}: ${status.getState} ${status.getMessage}")
    status.getState match {
      case TASK_STAGING | TASK_STARTING | TASK_RUNNING =>
      case TASK_FINISHED => active -= status.getTaskId
      case TASK_LOST => active -= status.getTaskId; waiting += 1
      case _ => driver.abort()
    }
    if (waiting == 0 && active.isEmpty) driver.stop()
  }

  def reregistered(driver: SchedulerDriver, master: MasterInfo): Unit =
    driver.reconcileTasks(active.map(id => TaskStatus.newBuilder.setTaskId(id).setState(TASK_STAGING).build).asJava)

  def registered(driver: SchedulerDriver, id: FrameworkID, master: MasterInfo): Unit = ()
  def disconnected(driver: SchedulerDriver): Unit = ()
  def offerRescinded(driver: SchedulerDriver, offer: OfferID): Unit = ()
  def frameworkMessage(driver: SchedulerDriver, executor: ExecutorID, agent: SlaveID, data: Array[Byte]): Unit = ()
  def slaveLost(driver: SchedulerDriver, agent: SlaveID): Unit = ()
  def executorLost(driver: SchedulerDriver, executor: ExecutorID, agent: SlaveID, status: Int): Unit = ()
  def error(driver: SchedulerDriver, message: String): Unit = ()

  private def newTask(offer: Offer): TaskInfo = {
    val id = ids.next()
    val task = TaskInfo.newBuilder.setTaskId(id).setName(id.getValue).setSlaveId(offer.getSlaveId)
    for ((name, value) <- demand)
      task.addResourcesBuilder().setName(name).setType(Value.Type.SCALAR).getScalarBuilder.setValue(value)
    task.setCommand(CommandInfo.newBuilder.setValue(command)).build
  }
}

object BatchScheduler {
  def main(args: Array[String]): Unit = args match {
    case Array(masters, count, command) if count.toIntOption.exists(_ > 0) =>
      // An empty user means the current user.
      val framework = FrameworkInfo.newBuilder.setName("scala-sample").setUser("").setFailoverTimeout(60).build
      val driver = new MesosSchedulerDriver(new BatchScheduler(count.toInt, command), framework, masters)
      val status = driver.run()
      driver.stop()
      sys.exit(if (status == Status.DRIVER_STOPPED) 0 else 1)
    case _ =>
      Console.err.println("usage: sample.BatchScheduler MASTERS COUNT COMMAND")
      sys.exit(2)
  }
}
