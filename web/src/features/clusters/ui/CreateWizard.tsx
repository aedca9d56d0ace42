import { useQuery } from '@tanstack/react-query';
import { useParams } from '@tanstack/react-router';
import { hostsQuery } from '~/features/hosts';
import { useRented } from '~/features/providers';
import { useTitle } from '~/shared/lib/title';
import { ErrorCard } from '~/shared/ui/ErrorCard';
import { Loaded } from '~/shared/ui/Loaded';
import { PageHead } from '~/shared/ui/PageHead';
import { Waiting } from '~/shared/ui/Skeletons';

import { isAttached } from '../catalogue';
import { chosen, optionsOf } from '../create';
import { catalogueQuery, plansQuery } from '../queries';
import { AttachDialog } from './AttachDialog';
import { CreateName } from './CreateName';
import { CreatePlace } from './CreatePlace';
import { CreateService } from './CreateService';
import { CreateSummary } from './CreateSummary';
import { useCreatePlan } from './useCreatePlan';
import { useCreateSearch } from './useCreateSearch';
import classes from './CreateWizard.module.css';

type Step = 1 | 2 | 3;

/** The page that creates a cluster in three steps.  */
export function CreateWizard() {
  const { project } = useParams({ from: '/shell/p/$project/clusters/new' });
  const [search, change] = useCreateSearch();
  useTitle('Create cluster', project);
  const query = useQuery(catalogueQuery(project));
  const engines = query.data?.items ?? [];
  const plans = useQuery(plansQuery(project)).data?.items;

  const hostList = useQuery({ ...hostsQuery(project), refetchInterval: 15_000 });
  const hosts = hostList.data?.items ?? [];
  const rented = useRented(
    project,
    search.rent && { provider: search.provider, region: search.region, plan: search.machine },
  );
  const choice = chosen(search, engines, plans, hosts, rented);
  const plan = useCreatePlan(project, choice, search);
  const planned = plan.data?.new_cluster ?? undefined;
  // Mainstay does not run an attached engine, so a dialog for its address replaces steps 2 and 3.
  const attached = isAttached(choice?.engine);
  const step = attached ? 1 : (search.step ?? 1);
  return (
    <div style={{ maxWidth: 1080 }}>
      <PageHead title="Create cluster" />
      {query.isPending ? (
        <Waiting />
      ) : query.isError && !query.data ? (
        <ErrorCard error={query.error} things="the services" retry={() => void query.refetch()} />
      ) : choice ? (
        <div className={classes.columns}>
          <div>
            <Steps
              step={step}
              last={attached ? 1 : 3}
              go={(to) => change({ step: to === 1 ? undefined : to }, false)}
            />
            {step === 1 ? (
              <CreateService
                engines={engines}
                plans={plans ?? []}
                search={search}
                choice={choice}
                plannedVersion={planned?.version}
                change={change}
              />
            ) : null}
            {step === 2 ? (
              <CreatePlace
                project={project}
                hosts={hosts}
                wanted={search.version}
                plannedVersion={planned?.version}
                choice={choice}
                change={change}
              />
            ) : null}
            {/* The hosts tell whether other machines can connect. */}
            {step === 3 ? (
              <Loaded query={hostList} things="the hosts">
                {({ items }) => (
                  <CreateName
                    project={project}
                    choice={choice}
                    search={search}
                    plan={plan}
                    change={change}
                    isReachable={items.some((host) => host.has_network_endpoints)}
                  />
                )}
              </Loaded>
            ) : null}
          </div>
          {attached ? (
            <section className={classes.summary} aria-label="Summary">
              <strong>{choice.engine.title}</strong>
              <span>Attach a cluster that already runs. Mainstay only backs it up.</span>
            </section>
          ) : (
            <CreateSummary
              project={project}
              choice={choice}
              options={optionsOf(choice, search, planned)}
              dryRun={plan}
              name={search.name}
              isLast={step === 3}
            />
          )}
          {attached && (search.step ?? 1) > 1 ? (
            <AttachDialog
              project={project}
              engine={choice.engine}
              onClose={() => change({ step: undefined })}
            />
          ) : null}
        </div>
      ) : (
        <CreateService
          engines={engines}
          plans={[]}
          search={search}
          choice={undefined}
          change={change}
        />
      )}
    </div>
  );
}

/** The numbered links to the steps from 1 to `last`. */
function Steps({ step, last, go }: { step: Step; last: Step; go: (step: Step) => void }) {
  const names = ['Service', 'Location and plan', 'Name and options'] as const;
  return (
    <ol className={classes.steps}>
      {names.slice(0, last).map((name, n) => (
        <li key={name}>
          <button
            type="button"
            className={classes.step}
            aria-current={step === n + 1 ? 'step' : undefined}
            onClick={() => go((n + 1) as Step)}
          >
            <span className={classes.number}>{n + 1}</span>
            <span className={classes.stepName}>{name}</span>
          </button>
        </li>
      ))}
    </ol>
  );
}
