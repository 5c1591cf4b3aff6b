//! The free text of tasks and executors. The contents of files travel as secrets, which masters
//! and agents show to no caller.

use mezzo_proto::v1;

use crate::{FreeText, hide_message};

impl FreeText for v1::Task {
    fn hide(&mut self) {
        self.container.hide();
        self.health_check.hide();
        self.statuses.hide();
    }
}

impl FreeText for v1::TaskInfo {
    fn hide(&mut self) {
        self.data = None;
        self.command.hide();
        self.container.hide();
        self.executor.hide();
        self.health_check.hide();

        if let Some(check) = self.check.as_mut().and_then(|check| check.command.as_mut()) {
            check.command.hide();
        }
        if let Some(lifecycle) = &mut self.lifecycle {
            lifecycle.health_checks.hide();
            lifecycle.readiness_check.hide();
            lifecycle.pre_stop.hide();
        }
    }
}

impl FreeText for v1::ExecutorInfo {
    fn hide(&mut self) {
        self.data = None;
        self.command.hide();
        self.container.hide();
    }
}

impl FreeText for v1::TaskStatus {
    fn hide(&mut self) {
        self.data = None;
        if let Some(message) = &mut self.message {
            hide_message(message);
        }
    }
}

impl FreeText for v1::HealthCheck {
    fn hide(&mut self) {
        self.command.hide();
    }
}

impl FreeText for v1::CommandInfo {
    fn hide(&mut self) {
        self.value.hide();
        self.arguments.hide();
        for uri in self.uris.iter_mut().chain(&mut self.shared_uris) {
            uri.value.hide();
        }
        for variable in self.environment.iter_mut().flat_map(|all| &mut all.variables) {
            variable.value.hide();
        }
    }
}

impl FreeText for v1::ContainerInfo {
    fn hide(&mut self) {
        if let Some(docker) = &mut self.docker {
            docker.parameters.hide();
        }

        let sources = self.volumes.iter_mut().filter_map(|volume| volume.source.as_mut());
        for options in
            sources.filter_map(|source| source.docker_volume.as_mut()?.driver_options.as_mut())
        {
            options.parameter.hide();
        }
    }
}

impl FreeText for v1::Parameter {
    fn hide(&mut self) {
        self.value.hide();
    }
}
