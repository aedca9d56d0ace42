import { Card } from '@mantine/core';
import { useQuery } from '@tanstack/react-query';
import { Message } from '~/shared/ui/Message';
import { Sentence } from '~/shared/ui/Sentence';
import { Time } from '~/shared/ui/Time';
import { eventLine } from '../model';
import { activityQuery } from '../queries';
import classes from './Activity.module.css';

/** The last things that happened to a cluster, by people and by itself. */
export function ActivityCard({
  project,
  cluster,
  order,
}: {
  project: string;
  cluster: string;
  /** The card's position in the overview on a narrow screen. `Overview.module.css` reads it as `--order`. */
  order: number;
}) {
  const { data } = useQuery(activityQuery(project, cluster));
  if (!data) return null;
  return (
    <Card
      withBorder
      padding="md"
      radius="md"
      component="section"
      aria-label="Recent events"
      style={{ '--order': order }}
    >
      <h2 className={classes.title}>Recent events</h2>
      {data.events.length === 0 ? <Sentence tone="idle">Nothing has happened yet.</Sentence> : null}
      <ul className={classes.list}>
        {data.events.map((e) => {
          const { tone, message } = eventLine(e);
          return (
            <li key={`${e.at} ${e.noun} ${e.kind} ${e.sentence}`} className={classes.row}>
              <span className={classes.text}>
                <Sentence tone={tone}>
                  <Message {...message} />
                </Sentence>
              </span>
              <span className={classes.when}>
                <Time at={e.at} as="age" />
              </span>
            </li>
          );
        })}
      </ul>
    </Card>
  );
}
