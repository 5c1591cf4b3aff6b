//! The load: customers who place one order after another through the routers.

use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use mezzo_tests_harness::{HttpsSite, Machine, eventually};
use parking_lot::Mutex;

/// The route of the web app.
pub(super) const HOST: &str = "shop.example.org";
/// Pause between two orders. Each order starts two processes, so a higher rate would starve a small
/// machine.
const ORDER_INTERVAL: Duration = Duration::from_millis(100);
/// Number of consecutive confirmations that show a working shop: one for each of three routers and
/// three instances.
const STREAK: usize = 9;

/// An order's number, and the error if the customer got no confirmation. Such an order may be
/// stored nevertheless.
struct Order {
    number: u64,
    error: Option<String>,
}

/// Dropping this value ends the load.
pub(super) struct Customers {
    orders: Arc<Mutex<Vec<Order>>>,
    routers: Sender<Vec<String>>,
}

/// A position in the sequence of orders.
#[derive(Clone, Copy)]
pub(super) struct Mark(usize);

impl Customers {
    /// Starts to send orders from `client` to each of the `routers` in turn.
    pub(super) fn start(client: &Machine, site: HttpsSite, routers: Vec<String>) -> Self {
        let (sender, changes) = mpsc::channel();
        let orders = Arc::new(Mutex::new(Vec::new()));
        let shared = Arc::clone(&orders);
        // A thread inherits the network namespace of its parent.
        client
            .host()
            .run(|| thread::spawn(move || place_orders(&site, routers, &shared, &changes)));
        Self { orders, routers: sender }
    }

    /// Sends further orders only to these `routers`, as a load balancer would.
    pub(super) fn switch_to(&self, routers: Vec<String>) -> Result<()> {
        self.routers.send(routers).context("the load has ended")?;
        self.wait_until_served().map(drop)
    }

    /// Waits until the shop confirms new orders without a failure. Returns the position after these
    /// orders.
    pub(super) fn wait_until_served(&self) -> Result<Mark> {
        let start = self.orders.lock().len();
        let served = eventually("confirmed orders", || {
            let orders = self.orders.lock();
            let streak = orders[start..].last_chunk::<STREAK>()?;
            streak.iter().all(|order| order.error.is_none()).then_some(Mark(orders.len()))
        });
        served.with_context(|| format!("last error: {:?}", self.errors_since(Mark(start)).pop()))
    }

    /// Fails unless every order since `mark` was confirmed, including some new orders.
    pub(super) fn check_no_failure_since(&self, mark: Mark) -> Result<()> {
        self.wait_until_served()?;
        let errors = self.errors_since(mark);
        ensure!(errors.is_empty(), "{} orders failed: {errors:#?}", errors.len());
        Ok(())
    }

    /// Withdraws the confirmations since `mark`, because a restore has undone these orders.
    pub(super) fn write_off_since(&self, Mark(start): Mark) {
        for order in &mut self.orders.lock()[start..] {
            order.error = Some(format!("order {} was placed after the backup", order.number));
        }
    }

    /// Returns the numbers of the confirmed orders.
    pub(super) fn confirmed(&self) -> Vec<u64> {
        let orders = self.orders.lock();
        orders.iter().filter(|order| order.error.is_none()).map(|order| order.number).collect()
    }

    fn errors_since(&self, Mark(start): Mark) -> Vec<String> {
        self.orders.lock()[start..].iter().filter_map(|order| order.error.clone()).collect()
    }
}

fn place_orders(
    site: &HttpsSite,
    mut routers: Vec<String>,
    orders: &Mutex<Vec<Order>>,
    changes: &Receiver<Vec<String>>,
) {
    for number in 1.. {
        routers.rotate_left(1);
        let router = &routers[0];
        let outcome = place_order(site, router, number);
        let error = outcome.err().map(|error| format!("order {number} at {router}: {error:#}"));
        orders.lock().push(Order { number, error });

        match changes.recv_timeout(ORDER_INTERVAL) {
            Ok(changed) => routers = changed,
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => return,
        }
    }
}

fn place_order(site: &HttpsSite, router: &str, number: u64) -> Result<()> {
    let reply = site.request(router, "POST", &format!("/orders?{number}"))?;
    let is_confirmed = reply.status == 200 && reply.body == format!("confirmed {number}");
    ensure!(is_confirmed, "{} {}", reply.status, reply.body);
    Ok(())
}
