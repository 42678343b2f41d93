# The alarm for backups. Node 1 reports each complete backup, so the alarm also fires if that node is gone or a backup hangs.

resource "aws_cloudwatch_metric_alarm" "backup" {
  count               = var.backup_to == "none" ? 0 : 1
  alarm_name          = "${var.name}-backup"
  alarm_description   = "The Tidewire cluster ${var.name} has reported no complete backup for 36 hours. On node 1, run: journalctl -u tidewire-backup -u tidewire-renew"
  namespace           = "Tidewire"
  metric_name         = "Backups"
  dimensions          = { Cluster = var.name }
  statistic           = "Sum"
  period              = 3600
  evaluation_periods  = 36
  comparison_operator = "LessThanThreshold"
  threshold           = 1
  treat_missing_data  = "breaching"
  alarm_actions       = var.alarm_actions
  ok_actions          = var.alarm_actions
  tags                = var.tags
}
