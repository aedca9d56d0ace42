import { useState, type ReactNode } from 'react';
import { Button, Group, NumberInput, Radio, Stack, Switch, TextInput } from '@mantine/core';
import { useQuery } from '@tanstack/react-query';
import { useNavigate } from '@tanstack/react-router';
import { newIdempotencyKey } from '~/api/client';
import { isProblem } from '~/api/problem';
import {
  suggestedWindow,
  timeZone,
  windowBody,
  WindowFields,
  type WindowChoice,
} from '~/features/maintenance';
import { useFreshPrices } from '~/features/providers';
import { MAX_SHARD_REPLICAS, MAX_SHARDS } from '~/shared/lib/shards';
import { Advanced } from '~/shared/ui/Advanced';
import { CountSelect } from '~/shared/ui/CountSelect';
import { ActError } from '~/shared/ui/ErrorCard';
import { ActButton, useBlocked } from '~/shared/ui/RoleGate';
import { Sentence } from '~/shared/ui/Sentence';
import type { CreateSearch } from '~/search';
import { modeLabel, modesOf } from '../catalogue';
import { bodyOf, isSpread, keptOf, modeNotes, nameFault, peersWord, rentBlocked } from '../create';
import { failoverText, SENT_PAST, shardFailoverText } from '../failover';
import { modeTitle } from '../model';
import { clustersQuery, offsiteStoragesQuery, useCreateCluster } from '../queries';
import { CreateBackups, StorageWarnings } from './CreateBackups';
import type { Part } from './createParts';
import classes from './CreateWizard.module.css';

/**
 * The last step of the create wizard: asks for the name, the mode, backups and other options, and creates the cluster. `isReachable` says
 * whether other machines can connect to its endpoints.
 */
export function CreateName({
  project,
  choice,
  search,
  change,
  isReachable,
}: Part & { project: string; search: CreateSearch; isReachable: boolean }) {
  const { data: clusters } = useQuery(clustersQuery(project));
  const { data: offsite } = useQuery(offsiteStoragesQuery(project));
  const backupChoice = keptOf(search, choice, offsite);
  const [key] = useState(newIdempotencyKey);
  const [showsNameFault, setShowsNameFault] = useState(false);
  const [failover, setFailover] = useState(true);
  const hasFailover = !['single', 'multi-primary', 'sharded'].includes(choice.mode);
  const [tlsChoice, setTlsChoice] = useState<boolean>();
  // Without a choice, the server decides. This shows what it will do.
  const requireTls = tlsChoice ?? isReachable;
  const canUpgrade = choice.engine.capabilities.includes('auto_upgrade');
  const [windowChoice, setWindowChoice] = useState<WindowChoice>();
  const maintenance = windowChoice ?? suggestedWindow(canUpgrade, timeZone());
  const act = useCreateCluster(project);
  const navigate = useNavigate();
  const name = search.name ?? '';
  const fault = nameFault(name, clusters?.items.map((c) => c.name) ?? [], project);
  const refused = isProblem(act.error) && act.error.field === 'name' ? act.error.detail : undefined;
  const rentFault = rentBlocked(choice);
  const blockedReason = useBlocked('admin', rentFault);
  useFreshPrices(act.error);
  const create = () => {
    setShowsNameFault(true);
    // The Enter key submits the form even while the button is blocked.
    if (blockedReason) return;
    if (fault) {
      document.getElementById('cluster-name')?.focus();
      return;
    }
    act.mutate(
      {
        key,
        body: {
          ...bodyOf(choice, name, failover, backupChoice),
          require_tls: tlsChoice,
          maintenance_window: windowBody(maintenance),
        },
      },
      {
        onSuccess: () =>
          void navigate({
            to: '/p/$project/clusters/$cluster',
            params: { project, cluster: name },
          }),
      },
    );
  };
  return (
    <form
      noValidate
      onSubmit={(event) => {
        event.preventDefault();
        create();
      }}
    >
      <Stack gap="lg">
        <TextInput
          id="cluster-name"
          label="Name"
          description="The name cannot be changed later."
          placeholder="orders-db"
          value={name}
          onChange={(e) => change({ name: e.currentTarget.value || undefined })}
          onBlur={() => setShowsNameFault(name !== '')}
          error={showsNameFault ? (fault ?? refused) : refused}
          autoComplete="off"
          spellCheck={false}
          maw={400}
        />
        <Radio.Group
          label="Mode"
          value={choice.mode}
          onChange={(mode) =>
            change({ mode: String(mode), shards: undefined, replicas: undefined })
          }
        >
          <Stack gap="xs" mt={4}>
            {modesOf(choice.engine).map((m) => (
              <Radio
                key={m}
                value={m}
                label={modeTitle(modeLabel(choice.engine, m)).replace(/^./, (c) => c.toUpperCase())}
                description={described(modeNotes(choice.engine, m))}
              />
            ))}
          </Stack>
        </Radio.Group>
        {choice.mode === 'single' ? null : choice.mode === 'sharded' ? (
          <Group grow maw={360} align="flex-end">
            <CountSelect
              label="Shards"
              min={1}
              max={MAX_SHARDS}
              value={choice.shards}
              onChange={(shards) => change({ shards })}
            />
            <CountSelect
              label="Replicas for each shard"
              min={0}
              max={MAX_SHARD_REPLICAS}
              value={choice.replicas}
              onChange={(replicas) => change({ replicas })}
            />
          </Group>
        ) : (
          <NumberInput
            label={choice.mode === 'multi-primary' ? `Other ${peersWord(choice)}` : 'Replicas'}
            value={choice.replicas}
            onChange={(n) => change({ replicas: Number(n) || 1 })}
            min={1}
            max={20}
            clampBehavior="strict"
            maw={160}
          />
        )}
        {choice.mode === 'multi-primary' ? <Sentence tone="idle">{SENT_PAST}</Sentence> : null}
        {choice.mode === 'sharded' ? (
          <Sentence tone="idle">
            {shardFailoverText(choice.shards, choice.replicas === 0 ? choice.shards : 0)}
          </Sentence>
        ) : null}
        <Advanced about={`${hasFailover ? 'failover, ' : ''}backups, maintenance and TLS`}>
          {hasFailover ? (
            <Switch
              label="Automatic failover"
              description={failoverText(failover, choice.replicas, isSpread(choice))}
              checked={failover}
              onChange={(e) => setFailover(e.currentTarget.checked)}
            />
          ) : null}
          <CreateBackups project={project} kept={backupChoice} choice={choice} change={change} />
          <WindowFields
            value={maintenance}
            error={act.error}
            onChange={setWindowChoice}
            canUpgrade={canUpgrade}
            isSingle={choice.mode === 'single'}
          />
          <Switch
            label="Require TLS"
            description="Clients that connect without TLS are refused. You can change this later under Security."
            checked={requireTls}
            onChange={(e) => setTlsChoice(e.currentTarget.checked)}
          />
        </Advanced>
        <StorageWarnings project={project} storages={backupChoice.storages} />
        {maintenance.on ? (
          <Sentence tone="idle">
            Updates may restart the nodes during {maintenance.window} ({maintenance.zone}).
          </Sentence>
        ) : null}
        {isReachable ? (
          <Sentence tone="idle">
            Other machines can connect{requireTls ? ', with TLS only' : ''}. You can restrict the
            addresses later under Security.
          </Sentence>
        ) : (
          <Sentence tone="idle">
            Only this server can connect. You can allow network access later.
          </Sentence>
        )}
        {rentFault ? <Sentence tone="warn">{rentFault}</Sentence> : null}
        {refused ? null : <ActError error={act.error} />}
        <Group justify="space-between" className={classes.buttons}>
          <Button variant="default" onClick={() => change({ step: 2 }, false)}>
            Back
          </Button>
          <ActButton needs="admin" blocked={rentFault} type="submit" loading={act.isPending}>
            Create cluster
          </ActButton>
        </Group>
      </Stack>
    </form>
  );
}

/** Renders each note on its own line. */
function described(notes: readonly string[]): ReactNode {
  if (notes.length === 0) return undefined;
  return notes.map((note) => (
    <span key={note} style={{ display: 'block' }}>
      {note}
    </span>
  ));
}
