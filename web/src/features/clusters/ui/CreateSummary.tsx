import { useQuery } from '@tanstack/react-query';
import { priceText as machinesPrice, sizeText } from '~/features/providers';
import { count } from '~/shared/lib/bytes';
import { withActions } from '~/shared/lib/messages';
import { ErrorMessage, Message } from '~/shared/ui/Message';
import { vulnerabilitiesOf } from '~/shared/lib/vulnerabilities';
import { Sentence } from '~/shared/ui/Sentence';
import {
  nodesOf,
  nodesText,
  planWords,
  priceText,
  safetyLines,
  type Choice,
  type Options,
} from '../create';
import { titlesOf } from '../model';
import { plansQuery } from '../queries';
import type { CreatePlan } from './useCreatePlan';
import classes from './CreateWizard.module.css';

/** The summary beside the steps of the create wizard. `isLast` is true in the last step. */
export function CreateSummary({
  project,
  choice,
  options,
  dryRun,
  name,
  isLast,
}: {
  project: string;
  choice: Choice;
  options: Options;
  dryRun: CreatePlan;
  name?: string;
  isLast: boolean;
}) {
  const { data, error, isLoading, accepted } = dryRun;
  const planned = data?.new_cluster ?? undefined;
  const { rented } = choice;
  const plans = useQuery(plansQuery(project)).data?.items;
  const plan = rented ? undefined : (plans?.find((p) => p.name === choice.plan) ?? plans?.[0]);
  const words = plan && planWords(plan, choice.severalHosts);
  const price = plan?.price_per_month;
  const settings = planned?.recommended_settings ?? [];
  // Earlier steps warn beside their own fields, so the server's warnings appear in the last one.
  const warnings = data && isLast ? withActions(data.warnings, data.warning_messages) : [];
  return (
    <section className={classes.summary} aria-label="Summary" aria-busy={isLoading}>
      <strong>
        {titlesOf([choice.engine])(choice.engine.name, planned?.version ?? choice.version)}
        {choice.postgis ? ' with PostGIS' : ''}
      </strong>
      {name ? <span>Name: {name}</span> : null}
      <span>{nodesText(choice)}</span>
      {rented ? (
        <span>
          {count(nodesOf(choice), 'new machine')}
          {rented.order ? ` at ${rented.provider} in ${rented.region}` : ''}
        </span>
      ) : null}
      {rented?.offer ? (
        <>
          <span>{sizeText(rented.offer)}</span>
          <strong>Total: {machinesPrice(rented.offer.price, nodesOf(choice))}</strong>
        </>
      ) : null}
      {/* The last step shows the error in its form. */}
      {vulnerabilitiesOf(error) && !isLast ? (
        <Sentence tone="warn">
          Only a build with known vulnerabilities is available for this version. The last step lists
          them.
        </Sentence>
      ) : error && !isLast ? (
        <Sentence tone="bad">
          <ErrorMessage error={error} />
        </Sentence>
      ) : null}
      {choice.severalHosts && !rented ? <span>Host: {choice.host ?? 'automatic'}</span> : null}
      {words ? (
        <span>
          {words.title}: {words.size}
          {choice.mode === 'single' || plan.shared ? '' : ' for each node'}
        </span>
      ) : null}
      {safetyLines(choice, options, planned).map((line) => (
        <span key={line}>{line}</span>
      ))}
      {isLoading ? (
        <span className={classes.dim}>Checking the version and the defaults…</span>
      ) : null}
      {accepted.length > 0 ? (
        <Sentence tone="warn">
          Accepted vulnerabilities: {accepted.map(({ id }) => id).join(', ')}.
        </Sentence>
      ) : null}
      {settings.length > 0 ? (
        <details>
          <summary>{count(settings.length, 'setting')} chosen for this size</summary>
          <ul className={classes.settings}>
            {settings.map((line) => (
              <li key={line}>
                <Message text={line} />
              </li>
            ))}
          </ul>
        </details>
      ) : null}
      {price === null || price === undefined ? null : (
        <span>{priceText(price, nodesOf(choice))}</span>
      )}
      {choice.mode === 'single' ? (
        <Sentence tone="warn">
          Single node: if its host is lost, you can recover only from backups.
        </Sentence>
      ) : null}
      {warnings.map((w) => (
        <Sentence key={w.text} tone="warn">
          <Message {...w} />
        </Sentence>
      ))}
    </section>
  );
}
