import { useQuery } from '@tanstack/react-query';
import { priceText as machinesPrice, sizeText } from '~/features/providers';
import { count } from '~/shared/lib/bytes';
import { withActions } from '~/shared/lib/messages';
import { ErrorMessage, Message } from '~/shared/ui/Message';
import { Sentence } from '~/shared/ui/Sentence';
import {
  dailyText,
  nodesOf,
  nodesText,
  planWords,
  priceText,
  type Choice,
  type Kept,
} from '../create';
import { titlesOf } from '../model';
import { plansQuery } from '../queries';
import { useCreatePlan } from './useCreatePlan';
import classes from './CreateWizard.module.css';

/** The summary beside the steps of the create wizard. `kept` are the backup choices, and `isLast` is true in the last step. */
export function CreateSummary({
  project,
  choice,
  kept,
  name,
  isLast,
}: {
  project: string;
  choice: Choice;
  kept: Kept;
  name?: string;
  isLast: boolean;
}) {
  const { data, error } = useCreatePlan(project, choice);
  const { rented } = choice;
  const plans = useQuery(plansQuery(project)).data?.items;
  const plan = rented ? undefined : (plans?.find((p) => p.name === choice.plan) ?? plans?.[0]);
  const words = plan && planWords(plan, choice.severalHosts);
  const price = plan?.price_per_month;
  // The server's summary begins with a line for the cluster, one for the hosts or machines if there is a choice, and one for the backup
  // schedule. This component shows those itself. The remaining lines are the engine's settings.
  const settings = withActions(data?.summary, data?.summary_messages).slice(
    rented || choice.severalHosts ? 3 : 2,
  );
  // Earlier steps warn beside their own fields, so the server's warnings appear in the last one.
  const warnings = data && isLast ? withActions(data.warnings, data.warning_messages) : [];
  return (
    <section className={classes.summary} aria-label="Summary">
      <strong>
        {titlesOf([choice.engine])(choice.engine.name, choice.version)}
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
      {rented && error ? (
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
      <span>{dailyText(kept)}</span>
      {kept.pitr ? <span>Point-in-time recovery to any second of the last 7 days.</span> : null}
      {settings.length > 0 ? (
        <details>
          <summary>{count(settings.length, 'setting')} chosen for this size</summary>
          <ul className={classes.settings}>
            {settings.map((line) => (
              <li key={line.text}>
                <Message {...line} />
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
