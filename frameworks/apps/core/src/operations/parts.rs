//! The parts of the scheduler on which operations act.

use mezzo_apps_volumes::Volumes;

use crate::built_images::ImageView;
use crate::cluster::Cluster;
use crate::round::Round;
use crate::sets::Sets;
use crate::workloads::Workloads;

/// Access for reading.
#[derive(Clone, Copy)]
pub(crate) struct View<'a> {
    pub sets: &'a Sets,
    pub workloads: &'a Workloads,
    pub round: &'a Round,
    pub cluster: &'a Cluster,
    pub volumes: &'a Volumes,
    pub images: ImageView<'a>,
}

/// Access for stopping tasks, and for changing volumes.
pub(crate) struct Parts<'a> {
    pub sets: &'a Sets,
    pub workloads: &'a mut Workloads,
    pub round: &'a mut Round,
    pub cluster: &'a mut Cluster,
    pub volumes: &'a mut Volumes,
    pub images: ImageView<'a>,
}

impl Parts<'_> {
    pub fn view(&self) -> View<'_> {
        let Parts { sets, workloads, round, cluster, volumes, images } = self;
        View { sets, workloads, round, cluster, volumes, images: *images }
    }
}
