//! Operations whose scheduler crashes between two effects. Each operation must still succeed.

use mezzo_apps_core::OperationRequest;
use mezzo_apps_model::api::VolumeState::{Replaced, Used};
use mezzo_apps_model::backup::OperationPhase;

use crate::backups::back_up_with_stop;
use crate::data_restores::saved_shop;
use crate::operations::{
    DB, assert_no_remains, finish, move_db, operation, run_until, shop, start, tasks,
};
use crate::resident_data::database;
use crate::volumes::states;
use crate::world::World;

#[test]
fn operations_survive_a_crash_before_every_eleventh_effect() {
    crash_all_kinds(11);
}

/// Part of the suite `seeds`.
mod more_seeds {
    #[test]
    fn operations_survive_a_crash_before_each_effect() {
        super::crash_all_kinds(1);
    }
}

fn crash_all_kinds(stride: usize) {
    let has_switched = |world: &World| states(world) == [Used, Replaced, Used, Replaced];
    let has_one_snapshot =
        |world: &World| world.steps.snapshots().len() == 1 && tasks(world).len() == 2;
    let (former_home, _) = database().volumes(DB).remove(0);

    crash(stride, || (shop(), back_up_with_stop()), has_one_snapshot);
    crash(stride, saved_shop, has_switched);
    crash(stride, || (shop(), move_db()), has_switched);
    crash(stride, || (database(), move_db()), |world| world.volumes(DB)[0].0 != former_home);
}

/// Repeats a request with ever later crashes, until it ends before the crash.
fn crash(
    stride: usize,
    prepare: impl Fn() -> (World, OperationRequest),
    has_result: impl Fn(&World) -> bool,
) {
    // The first effect stores the request.
    for effects in (1..).step_by(stride) {
        let (mut world, request) = prepare();
        world.crash_after = Some(effects);
        let id = start(&mut world, request);

        run_until(&mut world, |world| operation(world, &id).phase.has_ended());
        if world.crash_after.is_some() {
            return;
        }

        let ended = finish(&mut world, &id);
        let has_succeeded = ended.phase == OperationPhase::Succeeded && has_result(&world);
        assert!(has_succeeded, "after {effects} effects: {ended:#?}");
        assert_no_remains(&world);
    }
}
