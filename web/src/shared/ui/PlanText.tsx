import { Stack } from '@mantine/core';
import type { Plan } from '~/api/schema';
import { withActions } from '~/shared/lib/messages';
import { Message } from './Message';
import { PlannedSteps } from './StepList';
import { Sentence } from './Sentence';

/** Shows the plan that a dry run has returned: its summary, its warnings and its steps. */
export function PlanText({
  plan,
  steps = true,
  summary = true,
}: {
  plan: Plan;
  steps?: boolean;
  summary?: boolean;
}) {
  return (
    <Stack gap="sm">
      {withActions(summary ? plan.summary : [], plan.summary_messages).map((line) => (
        <p key={line.text} style={{ margin: 0 }}>
          <Message {...line} />
        </p>
      ))}
      {withActions(plan.warnings, plan.warning_messages).map((line) => (
        <Sentence key={line.text} tone="warn">
          <Message {...line} />
        </Sentence>
      ))}
      {steps && plan.steps.length > 0 ? (
        <details>
          <summary>Steps ({plan.steps.length})</summary>
          <PlannedSteps steps={plan.steps} />
        </details>
      ) : null}
    </Stack>
  );
}
