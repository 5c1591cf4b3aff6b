//! Carries out the core's effects, such as messages, launches and kills.

use mezzo_access::AgentKey;
use mezzo_agent_container::{Check, CheckOutcome, ContainerEvent, ContainerSpec, Workload};
use mezzo_agent_containerizer::span;
use mezzo_agent_core::{Effect, Input, LinkId, ViewChange};
use mezzo_proto::internal::v1::{AgentToMaster, agent_to_master};
use mezzo_types::{ContainerId, Resources, Uuid16};

use crate::checkpoint::marker;
use crate::event_loop::EventLoop;
use crate::event_loop::volume_creator::CREATION_TIMEOUT;

/// Work to do once the records it depends on are durable.
#[derive(Debug)]
pub(super) enum Action {
    Effect(Box<Effect>),
    /// Tell the containerizer to drop its state of this container, because the container's
    /// checkpoint record was deleted.
    Forget(ContainerId),
    /// Write the agent's id to the runtime directory. An agent refuses to start if its store lacks
    /// that id.
    MarkRuntimeDirectory,
}

impl EventLoop {
    pub(super) fn carry_out(&mut self, action: Action) {
        match action {
            Action::Forget(container) => {
                if let Some(shipper) = &mut self.agent.log_shipper {
                    shipper.ended(&container);
                }
                self.agent.containers.forget(&container);
            }
            Action::MarkRuntimeDirectory => {
                marker::set(self.agent.containers.runtime_dir(), self.agent.id());
            }
            Action::Effect(effect) => self.carry_out_effect(*effect),
        }
    }

    fn carry_out_effect(&mut self, effect: Effect) {
        match effect {
            // `process_effects_once` writes the records itself, so there is nothing to do here.
            Effect::Persist(_) => {}
            Effect::Send { link, message, .. } => self.send_to_master(link, *message),
            Effect::CloseLink { link, reason } => {
                tracing::warn!(parent: &self.link_span, reason, "closing the link to the master");
                self.link.take_if(|(id, _)| *id == link);
            }
            Effect::Launch { spec, .. } => self.launch(*spec),
            Effect::Update {
                container,
                executor: (framework, executor),
                resources,
                resize_seq,
                ..
            } => {
                self.agent
                    .containers
                    .update(&container, &framework, &executor, resources, resize_seq);
            }
            Effect::Resize { container, resize, .. } => {
                mezzo_fault_points::hit!("agent.resize.recorded");
                self.agent.containers.resize(&container, resize);
            }
            Effect::ExecutorAnswer { request, result, .. } => {
                self.executors.answer(request, result);
            }
            Effect::ExecutorEvent { stream, event, .. } => {
                // `send` disconnects an executor whose queue is full. The result can be ignored,
                // because the core learns of the disconnect through `ExecutorMessage::Gone`.
                let core = &self.agent.core;
                self.executors.send(stream, *event, |framework| core.principal_of(framework));
            }
            Effect::CloseExecutor { stream, reason, .. } => {
                tracing::debug!(stream = stream.0, reason, "closing the stream to an executor");
                self.executors.close(stream);
            }
            Effect::Signal { container, signal, .. } => {
                mezzo_fault_points::hit!("agent.signal.sending");
                self.agent.containers.signal(&container, signal);
            }
            Effect::Destroy { container, .. } => {
                mezzo_fault_points::hit!("agent.destroy.ordered");
                self.agent.containers.destroy(&container);
            }
            Effect::Check { container, check } => self.start_check(container, *check),
            Effect::MakeVolumes { operation, volumes, .. } => self.make_volumes(operation, volumes),
            Effect::RemoveVolumes { volumes, .. } => {
                tracing::info!(%volumes, "removing the data of destroyed persistent volumes");
                self.agent.volumes.remove(volumes);
            }
            Effect::SampleCpu => self.cpu_sampler.start(self.agent.containers.clone()),
            Effect::Throttle(on) => self.agent.containers.throttle_revocable(on),
            Effect::View(change) => self.apply_view_change(change),
            Effect::Left { reason, .. } => self.left = Some(reason),
        }
    }

    fn send_to_master(&mut self, link: LinkId, message: AgentToMaster) {
        let Some((_, handle)) = self.link.as_ref().filter(|(id, _)| *id == link) else {
            return;
        };

        mezzo_fault_points::hit!("agent.master.sending");
        let core = &self.agent.core;
        if let Err(error) = handle.send(message, |framework| core.principal_of(framework)) {
            tracing::warn!(parent: &self.link_span, %error, "closing the link to the master");
            self.link = None;
        }
    }

    fn launch(&mut self, spec: ContainerSpec) {
        mezzo_fault_points::hit!("agent.launch.recorded");
        let span = span::of_spec(&spec);
        tracing::info!(
            parent: &span,
            custom_executor = matches!(spec.workload, Workload::Executor(_)) && !spec.is_pod(),
            "launching a container"
        );

        if self.full_disk.mark_launched(&spec.container_id) {
            self.outbox.reset_review();
        }
        if let Some(shipper) = &mut self.agent.log_shipper {
            shipper.launching(&spec);
        }
        self.agent.containers.launch(spec);
    }

    fn start_check(&mut self, container: ContainerId, check: Check) {
        let kind = check.kind;
        if !self.agent.containers.check(&container, check) {
            let outcome = CheckOutcome::Unavailable("the container does not exist".to_owned());
            self.handle_input(Input::Container(ContainerEvent::Checked {
                container,
                kind,
                outcome,
            }));
            self.needs_poll = true;
        }
    }

    fn make_volumes(&mut self, operation: Uuid16, volumes: Resources) {
        tracing::info!(%operation, %volumes, "creating persistent volumes");
        let started = self.agent.volumes.allow_creation(&volumes).and_then(|disks| {
            let make = move || Ok(disks.create(&volumes)?);
            self.volume_creator.start(operation, CREATION_TIMEOUT, make)
        });

        if let Err(error) = started {
            self.handle_volumes_made(operation, Err(error));
            self.needs_poll = true;
        }
    }

    fn apply_view_change(&mut self, change: ViewChange) {
        match &change {
            ViewChange::Registered(Some(term)) => {
                mezzo_fault_points::hit!("agent.registered");
                tracing::info!(parent: &self.link_span, term, "registered with the master");
            }
            ViewChange::Registered(None) => {
                tracing::info!(parent: &self.link_span, "the agent is no longer registered with the master");
            }
            ViewChange::TokenKey(secret) => {
                self.agent.agent_key.replace(AgentKey::new(self.agent.id(), secret));
            }
            ViewChange::Total(total) => self.agent.containers.disks().set_volumes(total),
            ViewChange::Task(task) => {
                if let Some(status) = &task.status {
                    tracing::debug!(
                        framework_id = %task.framework_id,
                        task_id = %task.task_id,
                        state = status.state().as_str_name(),
                        message = status.message(),
                        "task"
                    );
                }
            }
            _ => {}
        }

        self.agent.view.apply(change);
    }
}

pub(super) fn is_pong(effect: &Effect) -> bool {
    use agent_to_master::Message::Pong;
    matches!(effect, Effect::Send { message, .. } if matches!(message.message, Some(Pong(_))))
}
