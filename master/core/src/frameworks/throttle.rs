//! Rate limits for framework calls: how fast the calls of a principal are processed, and how many
//! may be queued.
//!
//! The rules are those of Mesos 1.11 (`docs/framework-rate-limiting.md`, `Master::consume`),
//! applied to calls. Mesos throttles only messages from the old drivers, not HTTP frameworks. Mezzo
//! replies to a queued call only after it has processed the call.
//!
//! A call that is rejected for using another framework's id does not count, so a caller cannot use
//! up another framework's limit.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use mezzo_proto::memory_of;
use mezzo_proto::v1::scheduler::call::Type;
use mezzo_proto::v1::scheduler::{Call, Event, event};
use mezzo_types::{FrameworkId, Now, Position};

use crate::frameworks::Framework;
use crate::input::{RequestId, StreamId};
use crate::invariants::Violation;
use crate::master::Master;
use crate::refusal::Refusal;
use crate::timers::Timer;

/// Default and maximum number of calls queued for one rate limit. Each queued call keeps its
/// message in memory. A further call gets 503, and its framework gets an ERROR event.
pub const WAITING_MAX: usize = 100_000;

/// Maximum memory of the calls queued for one rate limit, in bytes. All API requests share one
/// memory pool, and without this limit the queued calls could exhaust it.
const WAITING_BYTES_MAX: usize = 64 << 20;

/// A rate limit for calls, with the capacity of its queue.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct CallRate {
    /// Calls per second, evenly spread; positive and finite.
    pub per_second: f64,
    /// Maximum number of queued calls; further calls are dropped with an ERROR event. `None` means
    /// [`WAITING_MAX`].
    pub capacity: Option<u64>,
}

/// The value of `--rate-limits`.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct CallRates {
    /// Limits by authenticated principal, or else by `FrameworkInfo.principal`. All frameworks of a
    /// principal share its limit. `None` means unlimited.
    pub by_principal: BTreeMap<String, Option<CallRate>>,
    /// Limit shared by all frameworks whose principal is unset or not listed.
    pub others: Option<CallRate>,
}

/// Runtime state of the rate limits.
#[derive(Debug, Default)]
pub(crate) struct Throttle {
    limits: Vec<Limit>,
    by_principal: BTreeMap<String, Option<usize>>,
    others: Option<usize>,
}

#[derive(Debug)]
struct Limit {
    rate: CallRate,
    /// Earliest monotonic time for the next call.
    next_allowed_ns: u64,
    waiting: VecDeque<ThrottledCall>,
    /// Memory of the queued calls.
    waiting_bytes: usize,
}

#[derive(Debug)]
struct ThrottledCall {
    request: RequestId,
    stream: Option<StreamId>,
    call: Box<Call>,
    task_infos: Vec<Bytes>,
    /// Memory that the call uses, in bytes; computed only if the call has to be queued.
    bytes: usize,
}

impl Limit {
    fn interval_ns(&self) -> u64 {
        // With a very low rate, the interval may not fit into a `u64`. That is harmless, because
        // the cast saturates.
        ((1e9 / self.rate.per_second) as u64).max(1)
    }

    fn capacity(&self) -> usize {
        let capacity = self.rate.capacity.and_then(|capacity| usize::try_from(capacity).ok());
        capacity.unwrap_or(WAITING_MAX).min(WAITING_MAX)
    }
}

impl Throttle {
    pub(crate) fn new(rates: &CallRates) -> Self {
        let mut throttle = Self::default();
        let mut add = |rate: CallRate| {
            throttle.limits.push(Limit {
                rate,
                next_allowed_ns: 0,
                waiting: VecDeque::new(),
                waiting_bytes: 0,
            });
            throttle.limits.len() - 1
        };

        let by_principal = rates.by_principal.iter();
        let by_principal = by_principal.map(|(name, rate)| (name.clone(), rate.map(&mut add)));
        throttle.by_principal = by_principal.collect();
        throttle.others = rates.others.map(&mut add);
        throttle
    }

    /// Returns the index in `limits` of the rate limit for this principal's frameworks, or `None`
    /// if they are unlimited.
    fn limit_index(&self, principal: Option<&str>) -> Option<usize> {
        match principal.and_then(|principal| self.by_principal.get(principal)) {
            Some(limit) => *limit,
            None => self.others,
        }
    }
}

impl Master {
    /// Applies the rate limit to a call: processes it now, queues it, or drops it.
    pub(crate) fn throttle_call(
        &mut self,
        now: Now,
        request: RequestId,
        stream: Option<StreamId>,
        call: Box<Call>,
        task_infos: Vec<Bytes>,
    ) {
        // Verify the caller before applying the rate limit. Otherwise any client could use up a
        // framework's rate limit by sending calls with that framework's id.
        let id = match self.verify_caller(stream, &call) {
            Ok(id) => id,
            Err(refusal) => {
                self.output.reply(request, Err(refusal));
                return;
            }
        };

        self.statistics.call_received(&id, &call);
        let principal = self.principal_of(&id);
        let counts = principal.as_deref().and_then(|p| self.statistics.messages.get(p));
        if let Some(counts) = counts {
            counts.count_received();
        }

        let mut throttled = ThrottledCall { request, stream, call, task_infos, bytes: 0 };
        let Some(index) = self.throttle.limit_index(principal.as_deref()) else {
            self.process_call(now, Ok(id), throttled);
            return;
        };
        let Some(limit) = self.throttle.limits.get_mut(index) else { return };
        if limit.waiting.is_empty() && limit.next_allowed_ns <= now.mono_ns {
            limit.next_allowed_ns = now.mono_ns.saturating_add(limit.interval_ns());
            self.process_call(now, Ok(id), throttled);
            return;
        }

        // The call must wait. It is dropped if the queue is full.
        let capacity = limit.capacity();
        let per_second = limit.rate.per_second;
        let task_bytes: usize = throttled.task_infos.iter().map(Bytes::len).sum();
        throttled.bytes = memory_of(&*throttled.call) + task_bytes;
        let too_large = limit.waiting_bytes + throttled.bytes > WAITING_BYTES_MAX;
        if limit.waiting.len() >= capacity || too_large {
            let kind = throttled.call.r#type.and_then(|number| Type::try_from(number).ok());
            let owner = principal.map_or("without a listed principal".to_owned(), |principal| {
                format!("of principal '{principal}'")
            });
            let kind = kind.map_or("UNKNOWN", |kind| kind.as_str_name());
            let cause = if limit.waiting.len() >= capacity {
                format!("capacity({capacity}) exceeded: too many calls")
            } else {
                format!("more than {} MiB of calls", WAITING_BYTES_MAX >> 20)
            };
            let message = format!(
                "Call {kind} dropped: {cause} of frameworks {owner} are already queued for their rate \
                 limit of {per_second} per second; send fewer calls"
            );
            self.drop_call(&id, request, message);
            return;
        }

        if limit.waiting.is_empty() {
            self.timers.set(limit.next_allowed_ns, Timer::Throttle(index));
        }
        limit.waiting_bytes += throttled.bytes;
        limit.waiting.push_back(throttled);
    }

    /// Processes the queued calls that are due. If the timer fired late, several calls are
    /// processed at once, so that the average rate stays at the limit.
    pub(crate) fn throttle_timeout(&mut self, now: Now, index: usize) {
        while let Some(limit) = self.throttle.limits.get_mut(index) {
            if limit.next_allowed_ns > now.mono_ns {
                if !limit.waiting.is_empty() {
                    self.timers.set(limit.next_allowed_ns, Timer::Throttle(index));
                }
                return;
            }

            let Some(throttled) = limit.waiting.pop_front() else { return };
            limit.waiting_bytes -= throttled.bytes;
            limit.next_allowed_ns = limit.next_allowed_ns.saturating_add(limit.interval_ns());

            // The subscription may have ended while the call waited.
            let caller = self.verify_caller(throttled.stream, &throttled.call);
            self.process_call(now, caller, throttled);
        }
    }

    fn process_call(
        &mut self,
        now: Now,
        caller: Result<FrameworkId, Refusal>,
        throttled: ThrottledCall,
    ) {
        let ThrottledCall { request, call, task_infos, .. } = throttled;
        let id = call.framework_id.as_ref().map(FrameworkId::from);
        // Update the principal's statistics before processing the call. A call such as TEARDOWN
        // removes the framework, which can also remove these statistics.
        let principal = id.and_then(|id| self.principal_of(&id));
        let counts = principal.and_then(|principal| self.statistics.messages.get(&principal));
        if let Some(counts) = counts {
            counts.count_processed();
        }
        self.scheduler_call(now, request, caller, *call, task_infos);
    }

    /// Rejects a call and sends an ERROR event. As in Mesos, the stream stays open and queued calls
    /// are still processed.
    fn drop_call(&mut self, id: &FrameworkId, request: RequestId, message: String) {
        if let Some(stream) = self.frameworks.stream_of(id) {
            let event = Event {
                r#type: Some(event::Type::Error as i32),
                error: Some(event::Error { message: message.clone() }),
                ..Event::default()
            };
            self.send_event(stream, event, Position(0));
        }
        self.output.reply(request, Err(Refusal::unavailable(message)));
    }

    fn principal_of(&self, id: &FrameworkId) -> Option<String> {
        self.frameworks.get(id).and_then(Framework::acl_principal).map(str::to_owned)
    }

    /// Checks that each queue is within its capacity, and has a timer if it is not empty.
    pub(crate) fn check_throttle(&self) -> Result<(), Violation> {
        for (index, limit) in self.throttle.limits.iter().enumerate() {
            let count = limit.waiting.len();
            let capacity = limit.capacity();
            let detail = if count > capacity {
                format!(
                    "{count} calls are queued for a rate limit, but the capacity of its queue is \
                     {capacity}"
                )
            } else if count > 0 && !self.timers.has(limit.next_allowed_ns, Timer::Throttle(index)) {
                format!(
                    "{count} calls are queued for a rate limit, but no timer is set to process \
                     them"
                )
            } else {
                continue;
            };
            return Err(Violation { name: "bounded", detail });
        }
        Ok(())
    }
}
