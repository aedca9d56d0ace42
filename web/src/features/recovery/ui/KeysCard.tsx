import { useState } from 'react';
import { Button, Card, Group, TextInput } from '@mantine/core';
import { useQuery } from '@tanstack/react-query';
import { newIdempotencyKey } from '~/api/client';
import { useDraft } from '~/shared/lib/draft';
import { nameWrong } from '~/shared/lib/name';
import { useMay } from '~/shared/lib/role';
import { ConfirmDialog } from '~/shared/ui/ConfirmDialog';
import { errorAt } from '~/shared/ui/FieldError';
import { Loaded } from '~/shared/ui/Loaded';
import { Sentence } from '~/shared/ui/Sentence';
import { Time } from '~/shared/ui/Time';
import { recoveryKeysQuery, useAddKey, useRemoveKey, useRotateKey } from '../queries';
import { KeyShown } from './KeyShown';
import classes from './Recovery.module.css';

type OpenDialog = { what: 'add' | 'rotate' } | { what: 'remove'; name: string };

/** Lists the recovery keys of a project, which open its backups without Mainstay. Owners can add, rotate and remove keys. */
export function KeysCard({ project }: { project: string }) {
  const query = useQuery(recoveryKeysQuery(project));
  const owner = useMay('owner');
  const [dialog, setDialog] = useState<OpenDialog>();
  const close = () => setDialog(undefined);
  return (
    <Card withBorder padding="md" radius="md" component="section" aria-label="Keys">
      <h2 className={classes.title}>Keys</h2>
      <Loaded query={query} things="the recovery keys">
        {({ items, in_place, check }) => (
          <>
            {in_place ? null : (
              <Sentence tone="warn">
                The last key change is not yet applied to every backup repository: new keys may not
                work everywhere yet, and removed keys may still work. See Operations.
              </Sentence>
            )}
            <ul className={classes.list}>
              {items.map((k) => (
                <li key={k.name} className={classes.row}>
                  <span className={classes.grow}>
                    <strong>{k.name}</strong>
                    <span className={classes.detail}>
                      {k.created_at ? (
                        <>
                          created <Time at={k.created_at} />
                        </>
                      ) : (
                        'created with the project'
                      )}
                    </span>
                  </span>
                  {owner && items.length > 1 && k.name !== 'default' ? (
                    <Button
                      className={classes.screen}
                      variant="subtle"
                      color="danger"
                      size="compact-sm"
                      onClick={() => setDialog({ what: 'remove', name: k.name })}
                      aria-label={`Remove…, the key ${k.name}`}
                    >
                      Remove…
                    </Button>
                  ) : null}
                </li>
              ))}
            </ul>
            {check ? (
              <Sentence tone={check.ok ? 'good' : 'bad'}>
                {check.ok ? 'Last successful key test:' : `Key test failed (${check.detail}):`}{' '}
                <Time at={check.at} />
              </Sentence>
            ) : (
              <Sentence tone="unknown">No recovery key has been tested on a backup yet.</Sentence>
            )}
          </>
        )}
      </Loaded>
      {owner ? (
        <Group gap="sm" mt="md" className={classes.screen}>
          <Button variant="default" onClick={() => setDialog({ what: 'add' })}>
            Add key…
          </Button>
          <Button variant="default" onClick={() => setDialog({ what: 'rotate' })}>
            Rotate key…
          </Button>
        </Group>
      ) : null}
      {dialog?.what === 'add' ? <AddDialog project={project} onClose={close} /> : null}
      {dialog?.what === 'rotate' ? <RotateDialog project={project} onClose={close} /> : null}
      {dialog?.what === 'remove' ? (
        <RemoveDialog project={project} name={dialog.name} onClose={close} />
      ) : null}
    </Card>
  );
}

/** Asks for the name of a new recovery key, and then shows that key once. `key` in the request is the idempotency key. */
function AddDialog({ project, onClose }: { project: string; onClose: () => void }) {
  const [name, setName] = useDraft('recovery-key', '');
  const [key] = useState(newIdempotencyKey);
  const act = useAddKey(project);
  if (act.data) {
    return (
      <ConfirmDialog
        opened
        onClose={onClose}
        title={`Recovery key ${act.data.name}`}
        action="I have saved it"
        onConfirm={onClose}
        result
      >
        <KeyShown project={project} name={act.data.name} value={act.data.key} />
      </ConfirmDialog>
    );
  }
  const blocked = nameWrong(name);
  return (
    <ConfirmDialog
      opened
      onClose={onClose}
      title="Add a recovery key"
      action="Add key"
      busy={act.isPending}
      error={act.error}
      blocked={blocked}
      focus="action"
      onConfirm={() => act.mutate({ key, name })}
    >
      <p style={{ margin: 0 }}>
        Creates an additional key that opens every backup of the project {project}, for another
        person or location. The key is shown once. This is recorded in the audit log.
      </p>
      <TextInput
        label="Name"
        placeholder="safe-deposit"
        description="a-z, 0-9 and -, starting with a letter"
        value={name}
        error={errorAt(act.error, 'name')}
        onChange={(e) => setName(e.currentTarget.value)}
        autoComplete="off"
        spellCheck={false}
      />
    </ConfirmDialog>
  );
}

function RotateDialog({ project, onClose }: { project: string; onClose: () => void }) {
  const [key] = useState(newIdempotencyKey);
  const act = useRotateKey(project);
  if (act.data) {
    return (
      <ConfirmDialog
        opened
        onClose={onClose}
        title={`New recovery key of ${project}`}
        action="I have saved it"
        onConfirm={onClose}
        result
      >
        <KeyShown project={project} name={act.data.name} value={act.data.key} />
      </ConfirmDialog>
    );
  }
  return (
    <ConfirmDialog
      opened
      onClose={onClose}
      title="Rotate the recovery key"
      action="Rotate key"
      typed={project}
      danger
      busy={act.isPending}
      error={act.error}
      onConfirm={() => act.mutate(key)}
    >
      <p style={{ margin: 0 }}>
        The key named “default” will be replaced by a new key, which is shown once. The old key
        stops working: replace it everywhere you have saved it.
      </p>
    </ConfirmDialog>
  );
}

function RemoveDialog({
  project,
  name,
  onClose,
}: {
  project: string;
  name: string;
  onClose: () => void;
}) {
  const act = useRemoveKey(project);
  return (
    <ConfirmDialog
      opened
      onClose={onClose}
      title={`Remove the key ${name}`}
      action="Remove key"
      typed={name}
      danger
      busy={act.isPending}
      error={act.error}
      onConfirm={() => act.mutate(name, { onSuccess: onClose })}
    >
      <p style={{ margin: 0 }}>
        This key will no longer open backups of the project {project}. The other keys are not
        affected.
      </p>
    </ConfirmDialog>
  );
}
