import queue
import unittest

from fake_server import WAIT_S, FakeServer

from mezzo import CallRefused, Ended, Environment, Executor, ExecutorDriver, v1

Call = v1.executor.Call
Event = v1.executor.Event


class Recorder(Executor):
    def __init__(self):
        self.callbacks = queue.Queue()

    def next(self):
        return self.callbacks.get(timeout=WAIT_S)

    def subscribed(self, driver, executor, framework, agent):
        self.callbacks.put(("subscribed", executor.executor_id.value))

    def launch(self, driver, task):
        self.callbacks.put(("launch", task.task_id.value))

    def acknowledged(self, driver, task_id, uuid):
        self.callbacks.put(("acknowledged", task_id.value))

    def kill(self, driver, task_id, policy):
        self.callbacks.put(("kill", task_id.value, policy))

    def message(self, driver, data):
        self.callbacks.put(("message", data))

    def shutdown(self, driver):
        self.callbacks.put(("shutdown",))

    def disconnected(self, driver, reason):
        self.callbacks.put(("disconnected",))


def subscribed_event():
    event = Event(type=Event.SUBSCRIBED)
    event.subscribed.executor_info.executor_id.value = "executor-1"
    event.subscribed.framework_info.name = "f"
    event.subscribed.framework_info.user = "u"
    event.subscribed.agent_info.hostname = "h"
    return event


def launch(task):
    event = Event(type=Event.LAUNCH)
    event.launch.task.name = task
    event.launch.task.task_id.value = task
    event.launch.task.agent_id.value = "agent-1"
    return event


def acknowledged(task, uuid):
    event = Event(type=Event.ACKNOWLEDGED)
    event.acknowledged.task_id.value = task
    event.acknowledged.uuid = uuid
    return event


def status(task, state=v1.TASK_RUNNING):
    return v1.TaskStatus(task_id=v1.TaskID(value=task), state=state)


class Subscription(unittest.TestCase):
    def setUp(self):
        self.agent = FakeServer(Call)
        self.addCleanup(self.agent.close)
        self.executor = Recorder()

    def driver(self, checkpoint=True, recovery_timeout=60.0):
        environment = Environment(
            agent=self.agent.address,
            framework_id="framework-1",
            executor_id="executor-1",
            checkpoint=checkpoint,
            recovery_timeout=recovery_timeout,
        )
        driver = ExecutorDriver(self.executor, environment)
        self.addCleanup(driver.stop)
        driver.start()
        return driver

    def accept(self):
        session = self.agent.accept()
        session.send(subscribed_event())
        self.assertEqual(self.executor.next(), ("subscribed", "executor-1"))
        return session

    def test_update_is_filled_in_and_kept_until_acknowledged(self):
        driver = self.driver()
        session = self.accept()
        session.send(launch("a"))
        self.assertEqual(self.executor.next(), ("launch", "a"))
        uuid = driver.update(status("a"))
        call = session.call()
        self.assertEqual((call.type, call.executor_id.value), (Call.UPDATE, "executor-1"))
        sent = call.update.status
        self.assertEqual((sent.uuid, len(uuid)), (uuid, 16))
        self.assertEqual(sent.source, v1.TaskStatus.SOURCE_EXECUTOR)
        self.assertGreater(sent.timestamp, 1e9)
        self.assertEqual(sent.executor_id.value, "executor-1")
        self.assertEqual(driver.unacknowledged(), 1)
        session.send(acknowledged("a", uuid))
        self.assertEqual(self.executor.next(), ("acknowledged", "a"))
        self.assertEqual(driver.unacknowledged(), 0)

    def test_resubscription_resends_unacknowledged_tasks_and_updates(self):
        driver = self.driver()
        session = self.accept()
        for task in ("a", "b"):
            session.send(launch(task))
            self.executor.next()
        confirmed = driver.update(status("a"))
        session.call()
        session.send(acknowledged("a", confirmed))
        self.executor.next()
        second = driver.update(status("a", v1.TASK_FINISHED))
        session.call()
        session.close()
        self.assertEqual(self.executor.next(), ("disconnected",))
        session = self.agent.accept()
        # An update made while subscribing is sent afterwards.
        third = driver.update(status("b"))
        subscribe = session.subscribe
        self.assertEqual([task.task_id.value for task in subscribe.unacknowledged_tasks], ["b"])
        resent = [update.status.uuid for update in subscribe.unacknowledged_updates]
        self.assertEqual(resent, [second])
        session.send(subscribed_event())
        self.assertEqual(self.executor.next(), ("subscribed", "executor-1"))
        self.assertEqual(session.call().update.status.uuid, third)

    def test_a_refused_update_is_forgotten(self):
        driver = self.driver()
        session = self.accept()
        session.responses.put((400, b"no such task"))
        with self.assertRaisesRegex(
            CallRefused, "the agent refused UPDATE with status 400: no such task"
        ):
            driver.update(status("x"))
        self.assertEqual(driver.unacknowledged(), 0)

    def test_shuts_down_on_disconnect_without_checkpointing(self):
        driver = self.driver(checkpoint=False)
        self.accept().close()
        self.assertEqual(self.executor.next(), ("shutdown",))
        with self.assertRaisesRegex(Ended, "the framework has checkpointing disabled"):
            driver.join(WAIT_S)

    def test_shuts_down_after_recovery_timeout(self):
        driver = self.driver(recovery_timeout=0.2)
        session = self.accept()
        self.agent.refusal = (503, None)
        session.close()
        self.assertEqual(self.executor.next(), ("disconnected",))
        self.assertEqual(self.executor.next(), ("shutdown",))
        with self.assertRaises(Exception):
            driver.join(WAIT_S)

    def test_forwards_kills_and_messages(self):
        self.driver()
        session = self.accept()
        kill = Event(type=Event.KILL)
        kill.kill.task_id.value = "a"
        session.send(kill)
        self.assertEqual(self.executor.next(), ("kill", "a", None))
        message = Event(type=Event.MESSAGE)
        message.message.data = b"data"
        session.send(message)
        self.assertEqual(self.executor.next(), ("message", b"data"))

    def test_calls_shutdown_only_once(self):
        driver = self.driver()
        session = self.accept()
        session.send(Event(type=Event.SHUTDOWN))
        self.assertEqual(self.executor.next(), ("shutdown",))
        session.close()
        with self.assertRaisesRegex(Ended, "requested a shutdown"):
            driver.join(WAIT_S)
        self.assertTrue(self.executor.callbacks.empty())


if __name__ == "__main__":
    unittest.main()
