import { Button, Group, Radio, Stack, Text } from '@mantine/core';
import { useQuery } from '@tanstack/react-query';
import { Link } from '@tanstack/react-router';
import type { Host, SizePlan } from '~/api/schema';
import { HostSelect } from '~/features/hosts/ui/HostSelect';
import { MachinePicker, useProviders } from '~/features/providers';
import { useStanding } from '~/shared/lib/role';
import { Loaded } from '~/shared/ui/Loaded';
import { Message } from '~/shared/ui/Message';
import { Sentence } from '~/shared/ui/Sentence';
import { versionsOf } from '../catalogue';
import { monthText, planText, planWords, rentBlocked, togetherText } from '../create';
import { plansQuery } from '../queries';
import type { Part } from './createParts';
import classes from './CreateWizard.module.css';

type Props = Part & { project: string; hosts: readonly Host[] };

const PLACES = [
  ['existing', 'Existing hosts', 'Machines that Mainstay already manages.'],
  ['new', 'New machines', 'One for each node, rented from a provider.'],
] as const;

/**
 * The second step of the create wizard: existing hosts and a size plan, or rented machines. `wanted` is the version that the user chose;
 * rented machines get another one if Mainstay has no build of it.
 */
export function CreatePlace({
  wanted,
  plannedVersion,
  ...props
}: Props & { wanted?: string; plannedVersion?: string }) {
  const { project, choice, change } = props;
  const { rented, engine, version } = choice;
  const providers = useProviders(project);
  const { administrator } = useStanding();
  const blocked = rentBlocked(choice);
  const hasBuild = versionsOf(engine).length > 0;
  return (
    <Stack gap="lg">
      {rented || providers?.length ? (
        <Radio.Group
          label="Location"
          value={rented ? 'new' : 'existing'}
          onChange={(where) => change({ rent: where === 'new' || undefined })}
        >
          <Group grow gap="sm" mt={4} maw={520} align="stretch">
            {PLACES.map(([value, title, text]) => (
              <Radio.Card key={value} value={value} className={classes.choice} aria-label={title}>
                <Group wrap="nowrap" gap="sm" align="flex-start">
                  <Radio.Indicator mt={2} />
                  <span>
                    <span className={classes.title}>{title}</span>
                    <span className={classes.dim} style={{ display: 'block' }}>
                      {text}
                    </span>
                  </span>
                </Group>
              </Radio.Card>
            ))}
          </Group>
        </Radio.Group>
      ) : null}
      {!rented ? (
        <OnHosts {...props} />
      ) : hasBuild ? (
        <MachinePicker
          project={project}
          value={rented}
          onChange={({ provider, region, plan }) => change({ provider, region, machine: plan })}
        />
      ) : (
        <Sentence tone="warn">{blocked}</Sentence>
      )}
      {rented && hasBuild ? (
        <Sentence tone={wanted && wanted !== version ? 'warn' : 'idle'}>
          New machines get Mainstay’s build of {engine.title}
          {plannedVersion ? `, version ${plannedVersion}` : ''}.
          {wanted && wanted !== version ? ` There is no build of version ${wanted}.` : ''}
        </Sentence>
      ) : null}
      {administrator && providers?.length === 0 ? (
        <p className={classes.dim}>
          <Link to="/p/$project/hosts" params={{ project }} style={{ textDecoration: 'underline' }}>
            Add a provider
          </Link>{' '}
          to create clusters on rented machines.
        </p>
      ) : null}
      <Group justify="space-between" className={classes.buttons}>
        <Button variant="default" onClick={() => change({ step: undefined }, false)}>
          Back
        </Button>
        <Button disabled={blocked !== undefined} onClick={() => change({ step: 3 }, false)}>
          Continue
        </Button>
      </Group>
    </Stack>
  );
}

/** The choice of the host and the plan for a cluster on existing hosts. */
function OnHosts({ project, hosts, choice, change }: Props) {
  const query = useQuery(plansQuery(project));
  const together = togetherText(choice);
  return (
    <>
      {choice.severalHosts ? (
        <HostSelect
          hosts={hosts}
          automatic={
            choice.mode === 'single'
              ? 'Mainstay chooses a host.'
              : 'if possible, the nodes are spread over hosts and regions.'
          }
          value={choice.host}
          onChange={(host) => change({ host })}
        />
      ) : (
        <Radio.Group label="Host" value="here">
          <Radio.Card value="here" className={classes.choice} mt={4} aria-label="This machine">
            <Group wrap="nowrap" gap="sm">
              <Radio.Indicator />
              <span>
                <span className={classes.title}>This machine</span>
                <span className={classes.dim} style={{ display: 'block' }}>
                  The machine that Mainstay runs on.
                </span>
              </span>
            </Group>
          </Radio.Card>
        </Radio.Group>
      )}
      {together ? <Sentence tone="warn">{together}</Sentence> : null}
      <Loaded query={query} things="the plans">
        {({ items, warning }) => (
          <>
            {warning ? (
              <Sentence tone="warn">
                <Message text={warning} />
              </Sentence>
            ) : null}
            <Plans plans={items} choice={choice} change={change} />
          </>
        )}
      </Loaded>
    </>
  );
}

/** The size plans to choose from. The first plan is the default, so its name is not written to the URL. */
function Plans({ plans, choice, change }: Part & { plans: readonly SizePlan[] }) {
  const [defaultPlan] = plans;
  if (!defaultPlan) return null;
  return (
    <Radio.Group
      label="Plan"
      description="The plan sets the size of each node. CPU and memory are enforced where the host supports it; disk space is not."
      value={choice.plan ?? defaultPlan.name}
      onChange={(name) => change({ plan: name === defaultPlan.name ? undefined : String(name) })}
    >
      <Stack gap="sm" mt={8}>
        {plans.map((p) =>
          p.unavailable ? (
            <div key={p.name} className={classes.noRoom}>
              <span className={classes.title}>{p.title}</span>
              <span className={classes.dim}>
                <Message text={p.unavailable} />
              </span>
            </div>
          ) : (
            <Radio.Card
              key={p.name}
              value={p.name}
              className={classes.choice}
              aria-label={`Plan ${planText(p, choice.severalHosts)}`}
            >
              <PlanLine plan={p} severalHosts={choice.severalHosts} />
            </Radio.Card>
          ),
        )}
      </Stack>
    </Radio.Group>
  );
}

function PlanLine({ plan: p, severalHosts }: { plan: SizePlan; severalHosts: boolean }) {
  const { title, size } = planWords(p, severalHosts);
  return (
    <Group wrap="nowrap" gap="sm" align="flex-start">
      <Radio.Indicator mt={2} />
      <span style={{ flex: 1 }}>
        <span className={classes.title}>{title}</span>
        <span className={classes.dim} style={{ display: 'block' }}>
          {size}
          {p.shared ? '. Nodes share these resources without limits.' : ''}
        </span>
      </span>
      {typeof p.price_per_month === 'number' ? (
        <Text size="sm">{monthText(p.price_per_month)}</Text>
      ) : null}
    </Group>
  );
}
