//! The tasks of hooks and of the package's plans: where they run, what they see, and what their
//! results mean.

use std::time::Duration;

use minijinja::context;
use minijinja::value::Serde;
use serde_json::Value;

use super::Service;
use super::steps::{Obstacle, Progress};
use crate::action::{Action, Invocation};
use crate::context::Context;
use crate::definition::{Definition, Setup, Sizes};
use crate::launch::{self, Blueprint};
use crate::node::{Goal, Node};
use crate::package::{Hook, Scope, text_of};
use crate::plan::{Header, Plan, Step};
use crate::{Error, Operation, PackageError, ValueError};

/// Pause before a task is repeated. A gate often starts a JVM, which costs seconds of CPU time.
const RETRY_DELAY: Duration = Duration::from_secs(5);

/// Bound of an output's nesting. The JSON parser must be able to read the record that contains the
/// output.
const OUTPUT_DEPTH_MAX: usize = 100;

/// The end of a task, with its last line of output or the agent's message.
pub(super) enum Outcome {
    /// The output is missing if the task ended while its agent was down.
    Succeeded(Option<String>),
    /// The task asked to be repeated, or was hit by a fault.
    Interrupted(String),
    Failed(String),
}

impl Service {
    pub(super) fn prepare(
        &mut self,
        invocation: &Invocation,
        plan: &Header,
        step: &Step,
        cx: &Context,
    ) -> Result<Progress, Error> {
        let mut invocation = invocation.clone();
        let subject = self.nodes.get(&step.node);
        if invocation.task.each.is_some() && subject.is_none() {
            return Ok(Progress::Done);
        }
        if let Some(condition) = &invocation.task.when
            && !self
                .definition
                .package
                .holds(condition, &self.task_scope(plan, step, subject, cx))?
        {
            return Ok(Progress::Done);
        }

        if let Some(kind) = invocation.task.add {
            self.scale_up(kind, cx)?;
            return Ok(Progress::Done);
        }
        if let Some(kind) = &invocation.task.remove {
            let candidates = self.candidates(kind, &invocation, plan, step, cx)?;
            if let Some(name) = candidates.last().map(|node| node.name.clone()) {
                self.scale_down(&name)?;
            }
            return Ok(Progress::Done);
        }

        if let Some(kind) = &invocation.task.each {
            let mut nodes = self.candidates(kind, &invocation, plan, step, cx)?;
            // A server on a draining agent still checks passwords, so their plans wait until it has
            // stopped.
            let awaits_drains = self.password_of(plan).is_some();
            let is_present = |node: &&Node| {
                node.goal != Goal::Maintenance && (awaits_drains || !cx.is_draining(node))
            };
            // A hook must not succeed just because all its nodes are away.
            if nodes.iter().any(is_present) {
                nodes.retain(is_present);
            }
            nodes.retain(|node| invocation.hook.is_some() || node.name == step.node);
            invocation.remaining = nodes.iter().map(|node| node.name.clone()).collect();
        }
        Ok(Progress::Becomes(vec![Action::Run(invocation)]))
    }

    /// Sets the step's host, unless its task is already launched.
    pub(super) fn choose_host(
        &self,
        invocation: &Invocation,
        plan: &Header,
        step: &mut Step,
        cx: &Context,
    ) -> Result<Progress, Error> {
        let subject = self.nodes.get(&step.node);
        let has_crashed =
            subject.is_some_and(|node| node.goal == Goal::Running && node.pod.is_none());
        let is_obsolete = match invocation.hook {
            Some(Hook::Gate) => plan.force,
            Some(Hook::BeforeStop) => plan.force || has_crashed,
            _ => false,
        };
        if is_obsolete {
            step.attempt = None;
            return Ok(Progress::Done);
        }

        // Give up an attempt whose task is gone or unreachable.
        step.attempt.take_if(|attempt| {
            !self
                .nodes
                .values()
                .flat_map(Node::tasks)
                .any(|(id, task)| id == attempt && !task.is_unreachable)
        });
        let awaits_server =
            invocation.hook == Some(Hook::Join) && subject.is_some_and(|node| !node.is_running());
        if step.attempt.is_some() || awaits_server || !cx.is_due(step.retry_at_ns) {
            return Ok(Progress::Underway);
        }

        let is_usable =
            |node: &Node| node.is_running() && !node.is_suspect() && !cx.is_draining(node);
        let peer_type = subject
            .filter(|node| needs_peer(invocation.hook, step, node, cx))
            .map(|node| &node.kind);
        let host = if invocation.task.each.is_some() {
            let Some(node) = invocation.remaining.iter().find_map(|name| self.nodes.get(name))
            else {
                return Ok(Progress::Done);
            };
            if is_usable(node) { Ok(node) } else { Err(Obstacle::Down(node.name.clone())) }
        } else if let Some(kind) = invocation.task.any.as_ref().or(peer_type) {
            let nodes = self
                .candidates(kind, invocation, plan, step, cx)?
                .into_iter()
                .filter(|node| is_usable(node));

            // Prefer a ready node, and then a node that is not the leader.
            nodes
                .min_by_key(|node| (!node.is_ready(), node.is_leader()))
                .ok_or(Obstacle::NoPeer(kind.clone()))
        } else {
            let is_stopped = |node: &Node| node.goal != Goal::Running && node.pod.is_none();
            subject
                .filter(|node| is_usable(node) || is_stopped(node))
                .ok_or(Obstacle::Down(step.node.clone()))
        };

        step.host = host.as_ref().ok().map(|node| node.name.clone());
        Ok(host.map_or_else(Progress::Blocked, |_| Progress::Underway))
    }

    /// Returns the nodes of a type that satisfy `where`, without the subject.
    fn candidates(
        &self,
        kind: &str,
        invocation: &Invocation,
        plan: &Header,
        step: &Step,
        cx: &Context,
    ) -> Result<Vec<&Node>, PackageError> {
        let nodes = self.of_type(kind).filter(|node| {
            node.is_initialized() && (invocation.hook.is_none() || node.name != step.node)
        });
        let Some(condition) = &invocation.task.r#where else { return Ok(nodes.collect()) };

        let scope = self.task_scope(plan, step, None, cx);
        let mut candidates = Vec::new();
        for node in nodes {
            if self.definition.package.holds(condition, &self.definition.focus(&scope, node))? {
                candidates.push(node);
            }
        }
        Ok(candidates)
    }

    fn subject(&self, step: &Step) -> Option<&Node> {
        if step.operation.is_some() { self.nodes.get(&step.node) } else { None }
    }

    fn task_scope(&self, plan: &Header, step: &Step, node: Option<&Node>, cx: &Context) -> Scope {
        self.task_scope_of(&self.definition, plan, step, node, cx)
    }

    fn task_scope_of(
        &self,
        definition: &Definition,
        plan: &Header,
        step: &Step,
        node: Option<&Node>,
        cx: &Context,
    ) -> Scope {
        let updated = if step.will_apply_release() { self.subject(step) } else { None };
        let scope = context! {
            subject => Serde(self.subject(step).map(|node| definition.view(node))),
            new_parameters => Serde(updated.map(|node| self.definition.parameters_for(node))),
            operation => operation_name(plan, step),
            arguments => Serde(&plan.arguments),
            ..self.scope_of(definition, &cx.services)
        };
        node.map_or(scope.clone(), |node| definition.focus(&scope, node))
    }

    /// Renders a node's settings, with the client files of the used services.
    pub(super) fn render(
        &self,
        definition: &Definition,
        node: &Node,
        scope: &Scope,
        cx: &Context,
    ) -> Result<(Sizes, Setup), Error> {
        let mut setup = definition.setup(node, scope)?;
        setup.has_storage = definition.uses_storage(self.is_deployed);
        for (parameter, name) in definition.uses() {
            let used = cx.services.get(name).ok_or_else(|| Error::Unreadable(name.to_owned()))?;
            setup.add_files(
                &format!("uses/{parameter}"),
                &used.endpoints(&cx.services, true)?.files,
            );
        }
        Ok((definition.sizes(node, scope)?, setup))
    }

    pub(super) fn hook_blueprint(
        &self,
        invocation: &Invocation,
        plan: &Header,
        step: &Step,
        host: &Node,
        cx: &Context,
    ) -> Result<(Sizes, Blueprint), Error> {
        let sizes = self.applied_sizes(host, &cx.services)?;
        let (applied, applied_host) = self.as_applied(host);
        let applied_days = applied.retention_days();

        // The task comes from the newest package, and needs the scripts and parameters of that
        // package.
        let is_same_package = applied.package.hash == self.definition.package.hash;
        let (mut definition, host) = if is_same_package {
            (applied, &applied_host)
        } else {
            (self.definition.clone(), host)
        };
        self.protect_backups(&mut definition, applied_days);

        let definition = &definition;
        let scope = self.task_scope_of(definition, plan, step, Some(host), cx);
        let (_, mut setup) = self.render(definition, host, &scope, cx)?;

        // A gate can thus refuse a new secret before the node stops, and an update can replace a
        // deleted secret.
        if step.will_apply_release() {
            setup.secrets = self.definition.secret_files();
        }

        setup.env.insert("OPERATION".to_owned(), operation_name(plan, step));
        setup.env.extend(
            self.subject(step).into_iter().flat_map(|node| definition.variables("SUBJECT", node)),
        );
        setup.env.extend(
            plan.arguments
                .iter()
                .map(|(name, value)| (format!("ARG_{}", name.to_uppercase()), text_of(value))),
        );
        if let Some(password) = self.password_of(plan) {
            setup.env.extend(definition.rotation_variables(password));
        }
        setup.env.extend(definition.package.render_all(&[], &invocation.task.env, &scope)?);

        if let Some(parameter) = &invocation.task.software {
            let missing = || Error::Parameter(parameter.clone(), ValueError::Missing);
            let used = cx.services.get(definition.text(parameter, None)).ok_or_else(missing)?;
            setup.software = used.definition.software(None, &used.scope(&cx.services))?;
            setup.add_files("uses/.package", used.definition.package.scripts());
        }

        let name = invocation.hook.map_or(plan.name.clone(), |hook| hook.to_string());
        let blueprint = launch::hook(host, &name, &invocation.task, &sizes, &setup);
        Ok((sizes, blueprint))
    }

    /// Passes the outcome of a task on `host` to the step that waits for it.
    pub(super) fn hook_ended(&mut self, task: &str, host: &str, outcome: Outcome, cx: &Context) {
        let mut plans = std::mem::take(&mut self.plans);
        let waiting = plans.iter_mut().find_map(|Plan { header, phases, .. }| {
            let mut steps = phases.iter_mut().flat_map(|phase| &mut phase.steps);
            Some((&*header, steps.find(|step| step.attempt.as_deref() == Some(task))?))
        });

        if let Some((plan, step)) = waiting {
            step.attempt = None;
            let outcome = match outcome {
                Outcome::Succeeded(line) => self.use_output(line, plan, step, host, cx),
                other => other,
            };
            conclude(step, host, outcome, cx);
        }
        self.plans = plans;
    }

    /// Applies `expect` and `output`.
    fn use_output(
        &mut self,
        line: Option<String>,
        plan: &Header,
        step: &Step,
        host: &str,
        cx: &Context,
    ) -> Outcome {
        let task = step.invocation().map(|invocation| &invocation.task);
        let Some(task) = task.filter(|task| task.expect.is_some() || task.output.is_some()) else {
            return Outcome::Succeeded(line);
        };
        let Some(line) = line else {
            return Outcome::Interrupted("the output was lost".to_owned());
        };

        let is_shallow = line.matches(['[', '{']).count() <= OUTPUT_DEPTH_MAX;
        let output: Value = match serde_json::from_str(&line) {
            Ok(output) if is_shallow => output,
            _ => line.as_str().into(),
        };
        if let Some(condition) = &task.expect {
            let scope = context! {
                output => Serde(&output),
                ..self.task_scope(plan, step, self.nodes.get(host), cx)
            };
            if !self.definition.package.holds(condition, &scope).unwrap_or(false) {
                return Outcome::Interrupted(format!("expected {condition}, got {line}"));
            }
        }

        if let Some(name) = &task.output
            && let Some(node) = self.nodes.get_mut(host)
        {
            node.outputs.insert(name.clone(), output);
        }
        Outcome::Succeeded(Some(line))
    }
}

fn conclude(step: &mut Step, host: &str, outcome: Outcome, cx: &Context) {
    let Some(Action::Run(Invocation { hook, remaining, .. })) = step.actions.front_mut() else {
        return;
    };
    let source = hook.map_or(format!("on {host}"), |hook| format!("{hook} on {host}"));
    let has_succeeded = matches!(outcome, Outcome::Succeeded(_));
    step.blame = (!has_succeeded).then(|| (host.to_owned(), cx.now.plus(RETRY_DELAY)));

    match outcome {
        Outcome::Succeeded(_) => {
            remaining.retain(|name| name != host);
            if remaining.is_empty() {
                step.actions.pop_front();
            }
            if step.is_committed {
                step.message.clear();
            }
        }
        Outcome::Failed(reason) if !matches!(hook, Some(Hook::Gate | Hook::Removed)) => {
            step.fail(format!("{source}: {reason}"));
        }
        Outcome::Failed(reason) | Outcome::Interrupted(reason) => {
            step.retry_at_ns = cx.now.plus(RETRY_DELAY);
            step.wait(format!("{source}: {reason}"));
        }
    }
}

fn needs_peer(hook: Option<Hook>, step: &Step, subject: &Node, cx: &Context) -> bool {
    match hook {
        Some(Hook::Forget | Hook::Removed) => true,
        Some(Hook::Gate) => {
            cx.is_draining(subject)
                || !subject.is_serving()
                || step.operation == Some(Operation::Replace)
        }
        Some(Hook::BeforeStop) => cx.is_draining(subject),
        _ => false,
    }
}

fn operation_name(plan: &Header, step: &Step) -> String {
    step.operation.map_or(plan.name.clone(), |operation| operation.to_string())
}
