import { useMemo, useState } from 'react';
import { Modal, Stepper } from '@mantine/core';
import { useMediaQuery } from '@mantine/hooks';
import { useQuery } from '@tanstack/react-query';
import { newIdempotencyKey } from '~/api/client';
import { ApiProblem, isProblem } from '~/api/problem';
import type { Cluster, MigrationPlan, MigrationProfile, Operation } from '~/api/schema';
import { clusterOperationsQuery } from '~/features/operations';
import { useDraft } from '~/shared/lib/draft';
import { withFieldLabels } from '~/shared/lib/migrationFlags';
import {
  defaultChoices,
  empty,
  isUnderWay,
  optionsFor,
  requestOf,
  safetyLines,
  secretsOf,
  type Draft,
} from '../model';
import { useCheckMigration, useStartMigration } from '../queries';
import { ChoiceFields } from './ChoiceFields';
import { Configure } from './Configure';
import { Progress } from './Progress';
import { Upload } from './Upload';
import { Validation } from './Validation';

/** Returns the error with the dialog's fields in place of the flags of the command line. */
function inDialogWords(error: Error | null): Error | null {
  if (!isProblem(error)) return error;
  const { status, code, field, actions, install, requestId } = error;
  const detail = withFieldLabels(error.text, actions);
  return new ApiProblem(status, { code, field, actions, install, detail, request_id: requestId });
}

/** Migrates a database or imports a dump in three steps: the source, the server's checks, and the progress. */
export function MigrateDialog({
  project,
  cluster,
  profile,
  dump = false,
  onClose,
}: {
  project: string;
  cluster: Cluster;
  profile?: MigrationProfile;
  dump?: boolean;
  onClose: () => void;
}) {
  const small = useMediaQuery('(max-width: 767px)') ?? false;
  const [isDump, setIsDump] = useState(dump);
  const [draft, setDraft] = useDraft<Draft>(`migration-${cluster.name}`, empty, secretsOf);
  const [choices, setChoices] = useDraft(`migration-choices-${cluster.name}`, defaultChoices);
  const [key, setKey] = useState(newIdempotencyKey);
  // The plan is kept in state, so that it stays on the screen while the checks run again.
  const [plan, setPlan] = useState<MigrationPlan>();
  const [operationId, setOperationId] = useState<string>();
  // A migration that is already under way opens the last step. Its ID is kept, so that its result is shown after it has ended.
  const { data: operations } = useQuery(clusterOperationsQuery(project, cluster.name));
  const operation = operationId ?? operations?.items.find(isUnderWay)?.id;
  if (operation !== operationId) setOperationId(operation);
  const check = useCheckMigration(project);
  const start = useStartMigration(project);
  const checkError = useMemo(() => inDialogWords(check.error), [check.error]);
  // Without a source, the server loads the uploaded dump.
  const request = (d: Draft) => ({
    ...(isDump ? { cluster: cluster.name } : requestOf(cluster.name, d)),
    ...optionsFor(choices, profile),
  });
  const toDump = () => {
    check.reset();
    setIsDump(true);
  };
  const runChecks = (next: Draft) => {
    // A new check can give another plan, and starting that needs a new idempotency key.
    setKey(newIdempotencyKey());
    start.reset();
    check.mutate(request(next), { onSuccess: setPlan, onError: () => setPlan(undefined) });
  };
  const begin = () => {
    if (!plan) return;
    const order = { key, hash: plan.hash, body: request(draft) };
    // 412 means that the checks give another result by now. They run again, so that the user reads it first.
    start.mutate(order, {
      onSuccess: (o) => setOperationId((o as Operation).id),
      onError: (e) => void (isProblem(e, 412) && runChecks(draft)),
    });
  };
  // The fields cannot change during a check, as its plan is for the choices that were sent.
  const fields = (
    <ChoiceFields
      profile={profile}
      choices={choices}
      error={checkError}
      onChange={check.isPending ? () => undefined : setChoices}
    />
  );
  const step = operation ? 2 : plan ? 1 : 0;
  return (
    <Modal
      opened
      onClose={onClose}
      title={`${isDump ? 'Import a dump' : 'Migrate a database'} into ${cluster.name}`}
      size={720}
      fullScreen={small}
      closeOnClickOutside={false}
      closeButtonProps={{ 'aria-label': 'Close' }}
      data-modal-content
    >
      <Stepper
        active={step}
        size="sm"
        iconSize={small ? 24 : undefined}
        styles={small ? { separator: { marginInline: 4 } } : undefined}
        allowNextStepsSelect={false}
      >
        <Stepper.Step label={isDump ? 'Upload' : 'Configure'}>
          {isDump ? (
            <Upload
              project={project}
              cluster={cluster.name}
              formats={profile?.dump_formats}
              fields={fields}
              error={checkError}
              busy={check.isPending}
              onUploaded={() => runChecks(draft)}
              onClose={onClose}
            />
          ) : (
            <Configure
              engine={cluster.engine}
              profile={profile}
              draft={draft}
              onChange={check.isPending ? () => undefined : setDraft}
              fields={fields}
              error={checkError}
              busy={check.isPending}
              onCheck={runChecks}
              onDump={toDump}
              onClose={onClose}
            />
          )}
        </Stepper.Step>
        <Stepper.Step label="Validation">
          {plan ? (
            <Validation
              plan={plan}
              isDump={isDump}
              into={request(draft).into}
              summary={safetyLines(request(draft), profile?.supports_roles)}
              error={inDialogWords(start.error)}
              busy={check.isPending || start.isPending}
              onBack={() => setPlan(undefined)}
              onAgain={() => runChecks(draft)}
              onStart={begin}
            />
          ) : null}
        </Stepper.Step>
        <Stepper.Step label={isDump ? 'Import' : 'Migration'}>
          {operation ? (
            <Progress project={project} cluster={cluster.name} id={operation} onClose={onClose} />
          ) : null}
        </Stepper.Step>
      </Stepper>
    </Modal>
  );
}
