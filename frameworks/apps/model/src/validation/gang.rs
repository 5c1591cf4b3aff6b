//! Rules for the key `mezzo.job.gang`.

use super::in_range;
use crate::{App, GANG_SIZE_MAX, Invalid, Overlap, UnreachableStrategy};

pub(super) fn validate(app: &App, errors: &mut Invalid) {
    let Some(job) = &app.mezzo.job else { return };
    let Some(gang) = job.gang else { return };

    errors.within("/mezzo/job", |errors| {
        in_range(errors, "/gang/size", gang.size, 1.0..=f64::from(GANG_SIZE_MAX));

        let rule = "must be left out or equal the gang's size, because all tasks run together";
        errors.require(job.completions == gang.size, "/completions", rule);
        errors.require(job.parallelism == gang.size, "/parallelism", rule);
        errors.require(
            job.schedule.as_ref().is_none_or(|schedule| schedule.overlap != Overlap::Allow),
            "/schedule/overlap",
            "cannot be 'allow', because two runs of a gang would have the same names; use 'queue'",
        );
        errors.require(job.one_off.is_none(), "/oneOff", "cannot be combined with a gang");
    });

    errors.require(
        app.joins_cluster(),
        "/networks",
        "must include the network 'cluster', on which the tasks of a gang find each other; leave \
         out --network or this field, and publish the ports that other clients need",
    );
    errors.require(
        app.unreachable_strategy != UnreachableStrategy::Disabled,
        "/unreachableStrategy",
        "cannot be 'disabled', because the rest of a gang would wait for ever; set \
         inactiveAfterSeconds instead",
    );

    // A COMMIT cannot create or enlarge the reservations of a project.
    errors.require(
        !app.has_mounts(),
        "/mezzo/volumes",
        "are not supported for a gang, because each volume lies on one machine; keep checkpoints \
         in an object store, on a path that all agents share, or on a shared external volume",
    );
    errors.require(
        app.mezzo.image_volumes.is_none(),
        "/mezzo/imageVolumes",
        "is not supported for a gang, whose VOLUMEs are always temporary; leave out --temporary \
         or this field",
    );

    let rule = "are not supported for a gang; describe one container with 'container'";
    errors.require(!app.is_pod(), "/containers", rule);
    let rule = "is not supported for a gang; leave it out, and start the program with 'cmd'";
    errors.require(app.custom_executor().is_none(), "/executor", rule);
}
