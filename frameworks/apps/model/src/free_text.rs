//! The free text of definitions and of the API's answers, which only an app's managers may see.
//!
//! Free text is the values of variables, the contents of files, all commands, the URIs of `fetch`
//! and `artifacts`, the values of Docker's parameters and of a driver's options, and the cause of a
//! failed launch, which can quote these texts. A tool that backs up definitions therefore needs
//! `manage_apps`.
//!
//! The filter `?cmd=` needs that permission too. The reason of a deployment needs it for all apps
//! of that deployment. `/v2/events` never shows free text.

use mezzo_free_text::{FreeText, HIDDEN, hide_message};
use serde_json::Value;

use crate::api::{AppStatus, Deployment, Explanation, Run};
use crate::external_volume::DRIVER_OPTION;
use crate::project::Release;
use crate::{
    App, Artifact, CommandLine, Container, EnvValue, ExecCheck, Extensions, HealthCheck, Invalid,
    PodContainer,
};

impl FreeText for App {
    fn hide(&mut self) {
        self.cmd.hide();
        self.args.hide();
        self.fetch.hide();
        self.container.hide();
        self.containers.hide();
        self.health_checks.hide();
        self.mezzo.hide();

        for value in self.env.values_mut() {
            value.hide();
        }
        if let Some(check) = &mut self.check {
            check.exec.hide();
        }
    }
}

impl FreeText for PodContainer {
    fn hide(&mut self) {
        self.artifacts.hide();
        if let Some(exec) = &mut self.exec {
            exec.command.hide();
        }
        for value in self.environment.values_mut() {
            value.hide();
        }
        for check in self.health_check.iter_mut().chain(&mut self.check) {
            check.exec.hide();
        }
    }
}

impl FreeText for Container {
    fn hide(&mut self) {
        for parameter in self.docker.iter_mut().flat_map(|docker| &mut docker.parameters) {
            parameter.value.hide();
        }

        let volumes = self.volumes.iter_mut().filter_map(|volume| volume.external.as_mut());
        for (name, value) in volumes.flat_map(|volume| &mut volume.options) {
            if name != DRIVER_OPTION {
                value.hide();
            }
        }
    }
}

impl FreeText for Extensions {
    fn hide(&mut self) {
        for file in self.all_files_mut() {
            file.content.hide();
        }
        if let Some(pre_stop) = &mut self.pre_stop {
            pre_stop.command.hide();
        }

        let declared = self.image_volumes.iter_mut().flat_map(|image| &mut image.declared);
        let checks = declared.flat_map(|image| &mut image.healthcheck).chain(&mut self.healthcheck);
        for command in checks.flat_map(|check| &mut check.command) {
            command.value.hide();
        }
    }
}

impl FreeText for EnvValue {
    fn hide(&mut self) {
        if let EnvValue::Text(text) = self {
            text.hide();
        }
    }
}

impl FreeText for Artifact {
    fn hide(&mut self) {
        self.uri.hide();
    }
}

impl FreeText for HealthCheck {
    fn hide(&mut self) {
        if let Some(command) = &mut self.command {
            command.value.hide();
        }
    }
}

impl FreeText for ExecCheck {
    fn hide(&mut self) {
        self.command.hide();
    }
}

impl FreeText for CommandLine {
    fn hide(&mut self) {
        match self {
            CommandLine::Shell(line) => line.hide(),
            CommandLine::Argv(words) => words.hide(),
        }
    }
}

impl FreeText for AppStatus {
    fn hide(&mut self) {
        self.app.hide();
        self.deployment.hide();
        self.last_run.hide();
        for sentence in self.waiting.iter_mut().chain(&mut self.crash_warning) {
            hide_message(sentence);
        }
        if let Some(failure) = &mut self.last_failure {
            hide_message(&mut failure.message);
        }
    }
}

impl FreeText for Run {
    fn hide(&mut self) {
        let reason = self.waiting.as_mut().map(|wait| &mut wait.reason);
        for sentence in self.interruption.iter_mut().chain(reason) {
            hide_message(sentence);
        }
    }
}

impl FreeText for Deployment {
    fn hide(&mut self) {
        if let Some(reason) = &mut self.reason {
            hide_message(reason);
        }
    }
}

impl FreeText for Release {
    fn hide(&mut self) {
        if let Some(reason) = &mut self.reason {
            hide_message(reason);
        }
    }
}

impl FreeText for Explanation {
    fn hide(&mut self) {
        hide_message(&mut self.summary);
    }
}

/// Refuses a definition that a viewer has exported. Deploying it would replace the app's commands
/// and passwords by the placeholder.
pub(crate) fn check_nothing_hidden(definition: &Value) -> Result<(), Invalid> {
    match definition {
        Value::String(text) if text == HIDDEN => {
            let rule = format!(
                "is the placeholder {HIDDEN}; export the definition as a user who may change the app"
            );
            return Err(Invalid::at("", rule));
        }
        Value::Array(items) => {
            for (index, item) in items.iter().enumerate() {
                check_nothing_hidden(item).map_err(|error| error.below(format!("({index})")))?;
            }
        }
        Value::Object(fields) => {
            for (key, field) in fields {
                check_nothing_hidden(field).map_err(|error| error.below(format!("/{key}")))?;
            }
        }
        _ => {}
    }
    Ok(())
}
