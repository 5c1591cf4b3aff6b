//! A scheduler on the v1 HTTP API of Mesos, so that Mezzo and Mesos receive the same calls. It
//! holds its offers until there are tasks to launch.

use std::convert::Infallible;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};

use anyhow::{Context, Result};
use serde_json::{Value, json};

use super::client::{Endpoint, Events};
use super::system::{SHELL, TASK_MEMORY_MIB, TIMEOUT};

/// More resources than the machine has, so that all tasks fit.
pub const AGENT_RESOURCES: &str = "cpus:1000;mem:1000000;disk:1000000";

const TASK_CPUS: f64 = 0.1;

/// Capacity of the offer queue. Each task causes at most two offers, and a round has far fewer than
/// 500 tasks.
const MAX_QUEUED_OFFERS: usize = 1000;

pub struct Framework {
    master: Endpoint,
    id: Value,
    offers: Receiver<Result<Value>>,
    launched: usize,
}

impl Framework {
    /// Subscribes, and handles events on a thread that runs until the master exits.
    pub fn subscribe(address: &str) -> Result<Framework> {
        let mut master = Endpoint::new(address, "/master/api/v1/scheduler");
        let mut events = master.subscribe(&json!({
            "type": "SUBSCRIBE",
            "subscribe": {"framework_info": {"name": "bench", "user": "root", "checkpoint": true}},
        }))?;
        let id = events.wait_for("SUBSCRIBED")?["subscribed"]["framework_id"].take();

        let (sender, offers) = sync_channel(MAX_QUEUED_OFFERS);
        let framework = Framework { master: master.clone(), id: id.clone(), offers, launched: 0 };
        std::thread::spawn(move || {
            let Err(error) = handle_events(events, &master, &id, &sender);
            // Sending fails at the end of a round, when the receiver has been dropped.
            let _ = sender.send(Err(error));
        });
        Ok(framework)
    }

    /// Waits for enough offers, and launches `count` tasks in one call.
    pub fn launch(&mut self, script: &str, count: usize) -> Result<()> {
        let mut offers = Vec::new();
        while capacity(&offers) < count {
            offers.push(self.offers.recv_timeout(TIMEOUT).context("no offer arrived in time")??);
        }

        let numbers = self.launched..self.launched + count;
        self.launched = numbers.end;
        let tasks = numbers.map(|number| task(number, &offers[0]["agent_id"], script));
        self.master.post(&json!({
            "type": "ACCEPT",
            "framework_id": self.id,
            "accept": {
                "offer_ids": Vec::from_iter(offers.iter().map(|offer| &offer["id"])),
                "operations": [{"type": "LAUNCH", "launch": {"task_infos": Vec::from_iter(tasks)}}],
                "filters": {"refuse_seconds": 0},
            },
        }))
    }
}

/// Forwards offers and acknowledges status updates, until an error occurs.
fn handle_events(
    mut events: Events,
    master: &Endpoint,
    framework_id: &Value,
    offers: &SyncSender<Result<Value>>,
) -> Result<Infallible> {
    loop {
        let event = events.next()?;
        for offer in elements(&event["offers"]["offers"]) {
            offers.send(Ok(offer.clone())).context("the framework has ended")?;
        }

        let status = &event["update"]["status"];
        if status["uuid"].is_string() {
            master.post(&json!({
                "type": "ACKNOWLEDGE",
                "framework_id": framework_id,
                "acknowledge": {
                    "agent_id": status["agent_id"],
                    "task_id": status["task_id"],
                    "uuid": status["uuid"],
                },
            }))?;
        }
    }
}

fn task(number: usize, agent_id: &Value, script: &str) -> Value {
    json!({
        "name": "bench",
        "task_id": {"value": format!("task-{number}")},
        "agent_id": agent_id,
        "command": {"shell": false, "value": SHELL, "arguments": [SHELL, "-c", script]},
        "resources": [
            {"name": "cpus", "type": "SCALAR", "scalar": {"value": TASK_CPUS}},
            {"name": "mem", "type": "SCALAR", "scalar": {"value": TASK_MEMORY_MIB}},
        ],
    })
}

/// Returns the number of tasks that fit into the combined offers.
fn capacity(offers: &[Value]) -> usize {
    let total = |name: &str| -> f64 {
        let resources = offers.iter().flat_map(|offer| elements(&offer["resources"]));
        let matching = resources.filter(|resource| resource["name"] == name);
        matching.filter_map(|resource| resource["scalar"]["value"].as_f64()).sum()
    };
    f64::min(total("cpus") / TASK_CPUS, total("mem") / f64::from(TASK_MEMORY_MIB)) as usize
}

/// Returns the elements of a JSON array. A missing array is empty.
fn elements(array: &Value) -> &[Value] {
    array.as_array().map_or(&[], Vec::as_slice)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scarcest_resource_of_combined_offers_limits_capacity() {
        let offer = |cpus: f64, mem: u32| {
            json!({"resources": [
                {"name": "cpus", "scalar": {"value": cpus}},
                {"name": "mem", "scalar": {"value": mem}},
            ]})
        };
        assert_eq!(capacity(&[]), 0);
        assert_eq!(capacity(&[offer(1.0, 70)]), 2);
        assert_eq!(capacity(&[offer(1.0, 70), offer(1.0, 1000)]), 20);
    }
}
