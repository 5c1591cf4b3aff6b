"""Uses the package `marathon`, whose classes reject unknown keys. Usage: client.py URL"""
import collections.abc
import json
import queue
import sys
import threading

from marathon import MarathonApp, MarathonClient, NotFoundError
from marathon.models import MarathonConstraint, MarathonGroup, MarathonHealthCheck
from marathon.models.events import EventFactory

# The package uses an alias that Python 3.10 removed.
collections.Iterable = collections.abc.Iterable

client = MarathonClient(sys.argv[1], timeout=60)
events = queue.Queue()


def listen():
    for text in MarathonClient(sys.argv[1]).event_stream(raw=True):
        event = json.loads(text)
        # The package's class for plans requires fields that Marathon 1.10 no longer sends.
        event.pop("plan", None)
        events.put(EventFactory().process(event))


def wait_for(kind, **fields):
    while True:
        event = events.get(timeout=60)
        if event.event_type == kind and all(getattr(event, key) == fields[key] for key in fields):
            return


def deploy(result):
    wait_for("deployment_success", id=result["deploymentId"])


def task_ids():
    return {task.id for task in client.list_tasks("/shop/web")}


threading.Thread(target=listen, daemon=True).start()
wait_for("event_stream_attached")
assert b"pong" in client.ping()
assert client.get_info().leader == client.get_leader()["leader"]
assert client.get_metrics()["gauges"]["marathon.elected.gauge"]["value"] == 1

check = MarathonHealthCheck(protocol="COMMAND", command="true", interval_seconds=1, delay_seconds=0)
definition = MarathonApp(cmd="sleep 1000", cpus=0.1, mem=32, ports=[0], labels={"tier": "web"}, health_checks=[check])
first = client.create_app("/shop/web", definition)
wait_for("deployment_success", id=first.deployments[0].id)
app = client.get_app("/shop/web")
assert app.tasks_healthy == 1 and app.tasks[0].health_check_results[0].alive
assert [found.id for found in client.list_apps(label="tier==web", embed_tasks=True)] == [app.id]
assert client.list_endpoints()[0].service_port == app.port_definitions[0].port

before = task_ids()
deploy(client.update_app(app.id, app))
assert task_ids() == before, "writing an app back should restart nothing"
deploy(client.scale_app(app.id, delta=1))
assert task_ids() > before
assert client.get_version(app.id, client.list_versions(app.id)[-1]).instances == 1
deploy(client.rollback_app(app.id, first.version))
deploy(client.restart_app(app.id))
(task_id,) = task_ids() - before
assert client.kill_task(app.id, task_id).id == task_id
wait_for("status_update_event", task_id=task_id, task_status="TASK_KILLED")

nowhere = MarathonApp(id="stuck", cmd="sleep 1000", constraints=[MarathonConstraint("rack", "LIKE", "none")])
stuck = client.create_group(MarathonGroup(id="/lab", apps=[nowhere]))
assert [group.id for group in client.list_groups()] == ["/lab", "/shop"]
assert [deployment.affected_apps for deployment in client.list_deployments()] == [["/lab/stuck"]]
assert "/lab/stuck" in [item.app.id for item in client.list_queue(embed_last_unused_offers=True)]
deploy(client.delete_deployment(stuck["deploymentId"]))

deploy(client.scale_group("/shop", 2))
assert client.get_group("/shop").apps[0].instances == 2
deploy(client.delete_app(app.id))
try:
    client.get_app(app.id)
    raise AssertionError("the app should be gone")
except NotFoundError:
    pass
