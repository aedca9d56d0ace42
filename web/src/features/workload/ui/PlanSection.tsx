import { useState } from 'react';
import { Stack, Text, Textarea, TextInput, Title } from '@mantine/core';
import type { QueryParameter, QueryPlan, QueryPlanStep } from '~/api/schema';
import { useDraft } from '~/shared/lib/draft';
import { count } from '~/shared/lib/bytes';
import { useMay } from '~/shared/lib/role';
import { CopyField } from '~/shared/ui/CopyField';
import { ActError } from '~/shared/ui/ErrorCard';
import { Message } from '~/shared/ui/Message';
import { ActButton } from '~/shared/ui/RoleGate';
import { Sentence } from '~/shared/ui/Sentence';
import { useExplain } from '../queries';
import classes from './Activity.module.css';

/** Deeper steps are indented no further, or a phone would have no room for their text. */
const MAX_INDENT = 10;

/**
 * Shows the execution plan of the recorded query `id`. Planning takes locks for a moment and is recorded in the audit log, so it runs only
 * on request.
 */
export function PlanSection({
  project,
  cluster,
  id,
}: {
  project: string;
  cluster: string;
  id: string;
}) {
  const explain = useExplain(project, cluster, id);
  const mayGiveValues = useMay('admin');
  // The query's placeholders, from the last plan. They are kept after a failed request, so that a wrong value can be corrected.
  const [parameters, setParameters] = useState<readonly QueryParameter[]>([]);
  const [values, setValues] = useDraft<Readonly<Record<number, string>>>(`plan-${id}-values`, {});
  const [statement, setStatement] = useDraft(`plan-${id}-statement`, '');
  // A statement from a saved draft is planned in place of the query's text, so its section starts open.
  const [isRestored] = useState(statement !== '');
  const plan = explain.data;
  const needsValues = plan?.needs_values ?? false;
  const submit = () => {
    const typed = parameters.map((_, n) => values[n] ?? '');
    // If all fields are empty, no values are sent, unless the engine needs values and the user may give them.
    const body = {
      values: typed.some(Boolean) || (needsValues && mayGiveValues) ? typed : [],
      statement: statement.trim() || undefined,
    };
    explain.mutate(body, { onSuccess: (found) => setParameters(found.parameters) });
  };
  const fields = parameters.map(({ label, is_list: isList }, n) => (
    <TextInput
      key={n}
      label={<code className={classes.query}>{label}</code>}
      description={isList ? 'Several values, separated by commas' : undefined}
      value={values[n] ?? ''}
      onChange={(event) => setValues({ ...values, [n]: event.currentTarget.value })}
      autoComplete="off"
      autoCapitalize="none"
      spellCheck={false}
    />
  ));
  return (
    <Stack gap="sm" component="section" aria-label="Plan">
      <Title order={2} fz="md">
        Plan
      </Title>
      <Text c="dimmed">
        The primary estimates how it would run the query. The query is not run.
      </Text>
      <form
        onSubmit={(event) => {
          event.preventDefault();
          submit();
        }}
      >
        <Stack gap="sm" maw={560}>
          {needsValues ? (
            <Sentence tone="idle">
              {mayGiveValues
                ? 'This plan needs a value for each placeholder.'
                : 'This plan needs values. A plan for values can reveal data, so it requires the admin role.'}
            </Sentence>
          ) : null}
          {mayGiveValues && fields.length > 0 ? (
            <>
              {fields}
              <Text size="sm" c="dimmed">
                Use values that the application sends. Put a text that consists of digits in single
                quotes.
              </Text>
            </>
          ) : null}
          {mayGiveValues ? (
            <details open={isRestored}>
              <summary>Use another text</summary>
              <Textarea
                label="Statement"
                description="For a query whose recorded text is cut or cannot be planned"
                value={statement}
                onChange={(event) => {
                  setStatement(event.currentTarget.value);
                  setParameters([]);
                  setValues({});
                }}
                autosize
                minRows={2}
                spellCheck={false}
              />
            </details>
          ) : null}
          <div>
            <ActButton needs="operator" type="submit" loading={explain.isPending}>
              Show plan
            </ActButton>
          </div>
          <ActError error={explain.error} />
        </Stack>
      </form>
      {plan && !needsValues ? <Steps plan={plan} /> : null}
    </Stack>
  );
}

function figures({ cost_percent: cost, rows }: QueryPlanStep): string {
  const parts = [
    typeof cost === 'number' && `${Math.round(cost)} % of the cost`,
    typeof rows === 'number' && `about ${count(Math.round(rows), 'row')}`,
  ];
  return parts.filter(Boolean).join(' · ');
}

function Steps({ plan }: { plan: QueryPlan }) {
  return (
    <>
      <ol className={classes.steps} aria-label={`Steps of the plan on ${plan.node}`}>
        {plan.steps.map((step, n) => (
          <li
            key={n}
            data-costliest={step.is_costliest || undefined}
            style={{ marginLeft: 12 * Math.min(step.depth, MAX_INDENT) }}
          >
            <span className="ms-visually-hidden">Level {step.depth + 1}: </span>
            {step.is_costliest ? <strong>Costliest step</strong> : null}
            <code className={classes.query}>{step.operation}</code>
            {step.detail ? <code className={classes.query}>{step.detail}</code> : null}
            <span className={classes.figures}>{figures(step)}</span>
          </li>
        ))}
      </ol>
      {plan.suggested_indexes.length > 0 ? (
        <Text>
          An index may replace the full scan. Run the statement in the query’s database, and then
          show the plan again.
        </Text>
      ) : null}
      {plan.suggested_indexes.map((statement) => (
        <CopyField key={statement} value={statement} what="statement" multiline wraps />
      ))}
      {plan.notes.map((note) => (
        <Sentence key={note} tone="idle">
          <Message text={note} />
        </Sentence>
      ))}
    </>
  );
}
