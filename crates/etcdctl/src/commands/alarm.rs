//! `etcdctl alarm`.

use api::etcdserverpb::alarm_request::AlarmAction;
use api::etcdserverpb::{AlarmRequest, AlarmResponse};
use cli::{Command, Failure};

use super::arguments::exactly;
use crate::{Ctl, online};

pub(super) fn command() -> Command {
    Command::new("alarm <subcommand>", "Lists and clears alarms")
        .command(
            Command::new("disarm", "Clears the active alarms of all members").run(online(disarm)),
        )
        .command(
            Command::new(
                "list",
                "Shows the active alarms, such as NOSPACE and CORRUPT",
            )
            .run(online(list)),
        )
}

async fn list(ctl: &mut Ctl<'_>) -> Result<(), Failure> {
    let [] = exactly(ctl, "alarm list command accepts no arguments")?;
    let client = ctl.client_with_deadline().await?;
    let response = client.alarm(AlarmRequest::default()).await;
    ctl.print(&response.map_err(Failure::error)?)
}

async fn disarm(ctl: &mut Ctl<'_>) -> Result<(), Failure> {
    let [] = exactly(ctl, "alarm disarm command accepts no arguments")?;
    let client = ctl.client_with_deadline().await?;
    let raised = client.alarm(AlarmRequest::default()).await;
    let mut disarmed = AlarmResponse::default();
    for alarm in raised.map_err(Failure::error)?.alarms {
        let request = AlarmRequest {
            action: AlarmAction::Deactivate.into(),
            member_id: alarm.member_id,
            alarm: alarm.alarm,
        };
        let response = client.alarm(request).await.map_err(Failure::error)?;
        disarmed.alarms.extend(response.alarms);
    }
    ctl.print(&disarmed)
}
