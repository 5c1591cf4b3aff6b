//! The types from which `web/src/generated/relay.ts` is generated.

use mezzo_tests_typescript::Declarations;

use super::{TaskRef, agent, files, logs, scheduler, terminal};
use crate::login;

#[test]
fn generated_file_is_current() {
    Declarations::default()
        .with::<TaskRef>()
        .with::<agent::AgentRef>()
        .with::<agent::UsageFilter>()
        .with::<agent::VolumeRef>()
        .with::<files::FileChunk>()
        .with::<files::FileEntry>()
        .with::<files::FileRef>()
        .with::<files::ReadFile>()
        .with::<login::CurrentSession>()
        .with::<login::NewSession>()
        .with::<logs::LogPage>()
        .with::<logs::LogRequest>()
        .with::<scheduler::Call>()
        .with::<scheduler::SchedulerResponse>()
        .with::<scheduler::Watch>()
        .with::<terminal::Action>()
        .with::<terminal::Event>()
        .with::<terminal::Input>()
        .with::<terminal::Open>()
        .assert_recorded("relay.ts");
}
