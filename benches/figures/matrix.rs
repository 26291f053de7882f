//! The presets of `synod bench`, for each combination of nodes, value sizes, pipelines and clients.

use crate::cluster::{Cluster, Shape};
use crate::conditions::Delays;
use crate::driver::Driver;
use crate::settings::{Settings, list_or};
use synod::client::ReadsFrom;

pub(crate) fn matrix(settings: &Settings, driver: &mut Driver) {
    let span = settings.span_or(2.0);
    for &nodes in &settings.nodes {
        // Each size needs a new cluster, because the previous one may have gigabytes of data.
        for &value_bytes in list_or(&settings.sizes, &[256]) {
            let mut cluster = Cluster::start_build(&settings.synodd(), nodes, Delays::default(), &settings.flags(&[]));
            cluster.reads_from = if settings.read_anywhere { ReadsFrom::Any } else { ReadsFrom::Leader };
            for &pipeline in &settings.pipelines {
                for &clients in list_or(&settings.clients, &[1, 16, 64, 256]) {
                    let shape = Shape { clients, pipeline, value_bytes };
                    for preset in &settings.mixes {
                        let name =
                            format!("{preset}, {clients} x {pipeline} in flight, {value_bytes} bytes, {nodes} nodes");
                        driver.alone(settings.rounds_or(1), &name, || cluster.measure(preset, shape, span));
                    }
                }
            }
        }
    }
}
