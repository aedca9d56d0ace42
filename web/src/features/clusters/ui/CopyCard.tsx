import { useState } from 'react';
import { NativeSelect, Stack, TextInput } from '@mantine/core';
import type { Cluster, ClusterCopy } from '~/api/schema';
import { useDraft } from '~/shared/lib/draft';
import { ConfirmDialog } from '~/shared/ui/ConfirmDialog';
import { Facts } from '~/shared/ui/Facts';
import { errorAt } from '~/shared/ui/FieldError';
import { ActButton } from '~/shared/ui/RoleGate';
import { Sentence } from '~/shared/ui/Sentence';
import { Time } from '~/shared/ui/Time';
import { EXPIRY, EXPIRY_NOTE, REFRESH, REFRESH_NOTE } from '../copy';
import { usePatchCluster } from '../queries';
import { Section } from './Section';

const UNCHANGED = { value: '', label: 'No change' };
const CUSTOM = { value: 'custom', label: 'On chosen days and times' };

function verificationText({ verification, verification_detail: detail }: ClusterCopy): string {
  if (verification === 'damaged')
    return `The copy started from damaged data: ${detail ?? 'see its alert'}. Refresh the copy or delete it.`;
  const state = detail
    ? `The data could not be verified yet, which is tried again: ${detail}.`
    : 'The data is being verified.';
  return `${state} Backups and new replicas wait for that.`;
}

/** Shows when a staging copy is refreshed and deleted. */
export function CopyCard({
  project,
  cluster,
  copy,
}: {
  project: string;
  cluster: Cluster;
  copy: ClusterCopy;
}) {
  const [changing, setChanging] = useState(false);
  return (
    <Section title="Staging copy" order={1}>
      <Stack gap="sm">
        <Facts
          facts={[
            ['Data', copy.masked ? 'Masked by a script' : 'Not masked'],
            ['Expires', copy.expires_at ? <Time key="expiry" at={copy.expires_at} /> : 'Never'],
            ['Refresh', copy.refresh ? `Runs ${copy.refresh}` : 'Only on request'],
          ]}
        />
        {copy.verification ? <Sentence tone="warn">{verificationText(copy)}</Sentence> : null}
        {copy.expires_at ? (
          <Sentence tone="idle">
            {cluster.protected
              ? 'The copy is not deleted while it has termination protection.'
              : EXPIRY_NOTE}
          </Sentence>
        ) : null}
        {copy.token ? (
          <Sentence tone="idle">
            The token {copy.token} created this copy, and can{' '}
            {copy.expires_at ? 'read and delete' : 'read'} it.
          </Sentence>
        ) : null}
        <div>
          <ActButton needs="admin" variant="default" onClick={() => setChanging(true)}>
            Change expiry or refresh…
          </ActButton>
        </div>
      </Stack>
      {changing ? (
        <ChangeDialog
          project={project}
          name={cluster.name}
          copy={copy}
          onClose={() => setChanging(false)}
        />
      ) : null}
    </Section>
  );
}

function ChangeDialog({
  project,
  name,
  copy,
  onClose,
}: {
  project: string;
  name: string;
  copy: ClusterCopy;
  onClose: () => void;
}) {
  const [expires, setExpires] = useDraft('copy-change-expires', '');
  const [refresh, setRefresh] = useDraft('copy-change-refresh', '');
  const [times, setTimes] = useDraft('copy-change-times', 'mon-fri 06:00');
  const patch = usePatchCluster(project, name);
  const isCustom = refresh === CUSTOM.value;
  const save = () =>
    patch.mutate(
      { expires: expires || undefined, refresh: isCustom ? times : refresh || undefined },
      { onSuccess: onClose },
    );
  return (
    <ConfirmDialog
      opened
      onClose={onClose}
      title={`Expiry and refresh of ${name}`}
      action="Save"
      busy={patch.isPending}
      error={patch.error}
      onConfirm={save}
    >
      <Sentence tone="idle">
        Currently, the copy{' '}
        {copy.expires_at ? (
          <>
            expires at <Time at={copy.expires_at} />
          </>
        ) : (
          'never expires'
        )}
        . The refresh runs {copy.refresh ?? 'only on request'}.
      </Sentence>
      <NativeSelect
        label="Expires"
        description={EXPIRY_NOTE}
        data={[UNCHANGED, ...EXPIRY]}
        value={expires}
        error={errorAt(patch.error, 'expires')}
        onChange={(e) => setExpires(e.currentTarget.value)}
      />
      <NativeSelect
        label="Refresh"
        description={REFRESH_NOTE}
        data={[UNCHANGED, ...REFRESH, CUSTOM]}
        value={refresh}
        onChange={(e) => setRefresh(e.currentTarget.value)}
      />
      {isCustom ? (
        <TextInput
          label="Days and times"
          description="In the time zone of the server"
          value={times}
          error={errorAt(patch.error, 'refresh')}
          onChange={(e) => setTimes(e.currentTarget.value)}
          autoComplete="off"
        />
      ) : null}
    </ConfirmDialog>
  );
}
