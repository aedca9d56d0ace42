import { Card, Loader, Stack, Text, Timeline } from '@mantine/core';
import { IconCheck } from '@tabler/icons-react';
import type { FailoverTimeline } from '~/api/schema';
import { Message } from '~/shared/ui/Message';
import { Time } from '~/shared/ui/Time';

const seconds = (n: number): string => `${n.toFixed(1)} s`;

/** The failover that is under way, or the last one: its parts with their seconds, and what was lost. */
export function TakeoverTimeline({ timeline: t }: { timeline: FailoverTimeline }) {
  const open = t.steps.findIndex((step) => typeof step.seconds !== 'number');
  const total = t.steps.reduce((sum, step) => sum + (step.seconds ?? 0), 0);
  return (
    <Card
      withBorder
      padding="md"
      radius="md"
      component="section"
      aria-label={t.under_way ? 'Failover in progress' : 'Last failover'}
    >
      <Stack gap="sm">
        <Text role="status">
          <strong>{t.under_way ? 'Failover in progress' : 'Last failover'}:</strong> from {t.from}
          {t.to ? ` to ${t.to}` : ''}
          {open < 0 ? ` in ${seconds(total)}` : ''}
          {t.at ? (
            <>
              , <Time at={t.at} as="age" />
            </>
          ) : null}
        </Text>
        <Timeline active={(open < 0 ? t.steps.length : open) - 1} bulletSize={18} lineWidth={2}>
          {t.steps.map((step, n) => {
            const isRunning = t.under_way && n === open;
            const pending = t.under_way ? 'Not started' : 'Duration unknown';
            return (
              <Timeline.Item
                key={step.title}
                title={step.title}
                bullet={
                  isRunning ? (
                    <Loader size={12} />
                  ) : typeof step.seconds === 'number' ? (
                    <IconCheck size={12} aria-hidden />
                  ) : undefined
                }
              >
                <Text size="sm" c="dimmed">
                  {typeof step.seconds === 'number'
                    ? seconds(step.seconds)
                    : isRunning
                      ? 'In progress'
                      : pending}
                </Text>
              </Timeline.Item>
            );
          })}
        </Timeline>
        {t.lost ? (
          <Text>
            <Message text={t.lost} />
          </Text>
        ) : null}
      </Stack>
    </Card>
  );
}
