//! Telemetry setup: metrics, profiles and tracing.

use std::sync::Arc;

use config::Config;
use frontend::http::{DebugOptions, PPROF};
use metrics::Metrics;

/// The tracer, and the thread that exports its spans.
pub(super) type Tracing = (Arc<otlp::Tracer>, otlp::ExporterHandle);

/// Returns what is served under `/debug`, which depends on `--enable-pprof` and the log level.
pub(super) fn debug_options(config: &Config) -> DebugOptions {
    let verbose = config.logging.level <= logging::Level::Debug;
    DebugOptions {
        pprof: config.enable_pprof || verbose,
        requests: verbose,
    }
}

/// Logs the optional debug endpoints that are enabled.
pub(super) fn log(config: &Config) {
    if debug_options(config).pprof {
        tracing::info!(path = PPROF, "pprof is enabled");
    }
}

/// Creates the metrics of a member.
pub(super) fn metrics(config: &Config, boot: &bootstrap::Boot) -> Arc<Metrics> {
    let release = boot.release().to_string();
    let metrics = Metrics::with(&release, boot.member_id, config.extensive_metrics);
    metrics.register_build(build_info::VERSION, build_info::COMMIT);
    for (_, name, stage, enabled) in config.feature_gates.all() {
        metrics.set_feature(name, stage.name(), enabled);
    }
    // Gate groups appear in the metric like individual gates.
    for (name, stage) in config::GROUPS {
        metrics.set_feature(name, stage.name(), config.feature_gates.group(name));
    }
    Arc::new(metrics)
}

/// Starts distributed tracing if it is enabled (`--distributed-tracing-*`). The member serves
/// without it if that fails.
pub(super) fn start_tracing(config: &Config, metrics: &Arc<Metrics>) -> Option<Tracing> {
    let options = &config.tracing;
    if !options.enabled {
        return None;
    }
    let config = otlp::Config {
        address: options.address.clone(),
        service_name: options.service_name.clone(),
        instance_id: options.instance_id.clone(),
        per_million: u32::try_from(options.sampling_rate).unwrap_or(0),
    };
    let observer = Arc::new(SpanObserver(Arc::clone(metrics)));
    let started = otlp::Tracer::start(&config, observer);
    match &started {
        Ok(_) => tracing::info!("distributed tracing setup enabled"),
        Err(error) => tracing::warn!(
            "distributed-tracing-address" = config.address,
            %error,
            "failed to set up distributed tracing; no spans are exported"
        ),
    }
    started.ok()
}

/// Counts exported and dropped spans.
#[derive(Debug)]
struct SpanObserver(Arc<Metrics>);

impl otlp::Observer for SpanObserver {
    fn sent(&self, spans: usize) {
        self.0.own.spans_sent.inc_by(spans as u64);
    }

    fn dropped(&self, spans: usize) {
        self.0.own.spans_dropped.inc_by(spans as u64);
    }
}
