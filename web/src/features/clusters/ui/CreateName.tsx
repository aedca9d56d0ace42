import { useRef, useState, type ReactNode } from 'react';
import { Button, Group, Radio, Stack, Switch, TextInput } from '@mantine/core';
import { useQuery } from '@tanstack/react-query';
import { useNavigate } from '@tanstack/react-router';
import { newIdempotencyKey } from '~/api/client';

import { useDefaults } from '~/features/defaults';
import { timeZone, unsetWindow, WindowFields } from '~/features/maintenance';
import { useFreshPrices } from '~/features/providers';
import { isSent } from '~/shared/lib/sent';
import { MAX_SHARD_REPLICAS, MAX_SHARDS } from '~/shared/lib/shards';
import { Advanced } from '~/shared/ui/Advanced';
import { CountSelect } from '~/shared/ui/CountSelect';
import { ActError } from '~/shared/ui/ErrorCard';
import { ActButton, useBlocked } from '~/shared/ui/RoleGate';
import { Sentence } from '~/shared/ui/Sentence';
import { Waiting } from '~/shared/ui/Skeletons';
import type { CreateSearch } from '~/search';
import { acceptance, vulnerabilitiesOf } from '~/shared/lib/vulnerabilities';
import { AcceptVulnerabilities } from '~/shared/ui/AcceptVulnerabilities';
import { errorAt } from '~/shared/ui/FieldError';
import { modeLabel, modesOf } from '../catalogue';
import {
  createBody,
  hasFailover,
  isSpread,
  modeNotes,
  nameFault,
  optionsOf,
  peersWord,
  rentBlocked,
} from '../create';
import { failoverText, SENT_PAST, shardFailoverText } from '../failover';
import { modeTitle } from '../model';
import { clustersQuery, useCreateCluster } from '../queries';
import { CreateBackups, StorageWarnings } from './CreateBackups';
import type { Part } from './createParts';
import type { CreatePlan } from './useCreatePlan';
import classes from './CreateWizard.module.css';

/** The most nodes that a cluster can have besides its first. */
const MAX_REPLICAS = 7;

/**
 * The last step of the create wizard: asks for the name, the mode, backups and other options, and creates the cluster. `isReachable` says
 * whether other machines can connect to its endpoints.
 */
export function CreateName({
  project,
  choice,
  search,
  plan,
  change,
  isReachable,
}: Part & { project: string; search: CreateSearch; plan: CreatePlan; isReachable: boolean }) {
  const { data: clusters } = useQuery(clustersQuery(project));
  const options = optionsOf(choice, search, plan.data?.new_cluster ?? undefined);
  const [key] = useState(newIdempotencyKey);
  const [showsNameFault, setShowsNameFault] = useState(false);

  const defaults = useDefaults();
  const canUpgrade = choice.engine.capabilities.includes('auto_upgrade');
  const maintenance =
    options.maintenance ?? unsetWindow(defaults.maintenance_window, timeZone(), canUpgrade);
  const act = useCreateCluster(project);
  const navigate = useNavigate();
  const form = useRef<HTMLFormElement>(null);
  const name = search.name ?? '';
  const taken = isSent(act) ? [] : (clusters?.items.map((c) => c.name) ?? []);
  const fault = nameFault(name, taken, project);
  // The dry run may have failed before the user asked for the cluster. The form shows one error, which is the later one.
  const error = isSent(act) ? undefined : (act.error ?? plan.error);
  const unaccepted = vulnerabilitiesOf(error);
  const vulnerabilities = unaccepted ?? plan.accepted;
  const rentFault = rentBlocked(choice);
  const blocked =
    rentFault ?? (unaccepted && 'Accept the vulnerabilities, or choose another version.');
  const blockedReason = useBlocked('admin', blocked);
  const accept = (isAccepted: boolean) => {
    act.reset();
    plan.accept(isAccepted ? vulnerabilities : []);
  };
  // A refusal is about the choices that were sent, so it ends with the next change.
  const edit: Part['change'] = (part) => {
    if (act.error) act.reset();
    change(part);
  };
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
        body: { ...createBody(choice, search, options), ...acceptance(plan.accepted) },
      },
      {
        onSuccess: () =>
          void navigate({
            to: '/p/$project/clusters/$cluster',
            params: { project, cluster: name },
          }),
        onError: () =>
          requestAnimationFrame(() =>
            form.current?.querySelector<HTMLElement>('[aria-invalid="true"]')?.focus(),
          ),
      },
    );
  };
  return (
    <form
      ref={form}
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
          onChange={(e) => edit({ name: e.currentTarget.value || undefined })}
          onBlur={() => setShowsNameFault(name !== '')}
          error={(showsNameFault && fault) || errorAt(error, 'name')}
          maxLength={60}
          autoComplete="off"
          spellCheck={false}
          maw={400}
        />
        {vulnerabilities.length > 0 ? (
          <AcceptVulnerabilities
            vulnerabilities={vulnerabilities}
            refusal={unaccepted && error}
            isAccepted={!unaccepted}
            onChange={accept}
          />
        ) : null}
        <Radio.Group
          label="Mode"
          value={choice.mode}
          onChange={(mode) => edit({ mode: String(mode), shards: undefined, replicas: undefined })}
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
              onChange={(shards) => edit({ shards })}
            />
            <CountSelect
              label="Replicas for each shard"
              min={0}
              max={MAX_SHARD_REPLICAS}
              value={choice.replicas}
              onChange={(replicas) => edit({ replicas })}
            />
          </Group>
        ) : (
          <CountSelect
            label={choice.mode === 'multi-primary' ? `Other ${peersWord(choice)}` : 'Replicas'}
            min={1}
            max={MAX_REPLICAS}
            value={choice.replicas}
            onChange={(replicas) => edit({ replicas })}
          />
        )}
        {choice.mode === 'multi-primary' ? <Sentence tone="idle">{SENT_PAST}</Sentence> : null}
        {choice.mode === 'sharded' ? (
          <Sentence tone="idle">
            {shardFailoverText(choice.shards, choice.replicas === 0 ? choice.shards : 0)}
          </Sentence>
        ) : null}
        <Advanced about={`${hasFailover(choice) ? 'failover, ' : ''}backups, maintenance and TLS`}>
          {plan.isLoading ? (
            <Waiting />
          ) : (
            <>
              {plan.data ? null : (
                <Sentence tone="unknown">
                  The defaults are not known yet. An option that you do not change gets its default,
                  even if it looks off here.
                </Sentence>
              )}
              {hasFailover(choice) ? (
                <Switch
                  label="Automatic failover"
                  description={failoverText(options.failover, choice.replicas, isSpread(choice))}
                  checked={options.failover}
                  onChange={(e) => edit({ failover: e.currentTarget.checked ? undefined : false })}
                />
              ) : null}
              <CreateBackups
                project={project}
                options={options}
                error={error}
                choice={choice}
                change={edit}
              />
              <WindowFields
                value={maintenance}
                error={error}
                onChange={(next) => edit({ maintenance: next })}
                canUpgrade={canUpgrade}
                isSingle={choice.mode === 'single'}
              />
              <Switch
                label="Require TLS"
                description="Clients that connect without TLS are refused. You can change this later under Security."
                checked={options.requireTls ?? false}
                error={errorAt(error, 'require_tls')}
                onChange={(e) => edit({ tls: e.currentTarget.checked })}
              />
            </>
          )}
        </Advanced>
        <StorageWarnings project={project} storages={options.storages ?? []} />
        {maintenance.on ? (
          <Sentence tone="idle">
            Updates may restart the nodes during {maintenance.window} ({maintenance.zone}).
          </Sentence>
        ) : null}
        {isReachable ? (
          <Sentence tone="idle">
            Other machines can connect{options.requireTls ? ', with TLS only' : ''}. You can
            restrict the addresses later under Security.
          </Sentence>
        ) : (
          <Sentence tone="idle">
            Only this server can connect. You can allow network access later.
          </Sentence>
        )}
        {rentFault ? <Sentence tone="warn">{rentFault}</Sentence> : null}
        {unaccepted ? null : <ActError error={error} />}
        <Group justify="space-between" className={classes.buttons}>
          <Button variant="default" onClick={() => change({ step: 2 }, false)}>
            Back
          </Button>
          <ActButton needs="admin" blocked={blocked} type="submit" loading={isSent(act)}>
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
