import type { CSSProperties } from 'react';
import classes from './EngineMark.module.css';

const MARKS = new Map<string, [letters: string, hue: number]>([
  ['postgres', ['Pg', 212]],
  ['mysql', ['My', 190]],
  ['mariadb', ['Ma', 25]],
  ['valkey', ['Vk', 245]],
  ['redis', ['Re', 0]],
  ['keydb', ['Kd', 45]],
  ['timescaledb', ['Ts', 70]],
  ['clickhouse', ['Ch', 52]],
  ['opensearch', ['Os', 200]],
  ['rabbitmq', ['Mq', 18]],
  ['keycloak', ['Kc', 170]],
]);

/** Two letters on a coloured tile. The engines' logos belong to their makers, so Mainstay does not ship them. */
export function EngineMark({ engine }: { engine: string }) {
  const [letters, hue] = MARKS.get(engine) ?? [
    engine.charAt(0).toUpperCase() + engine.charAt(1),
    (engine.charCodeAt(0) * 47) % 360,
  ];
  return (
    <span
      aria-hidden
      className={classes.mark}
      data-letters={letters}
      style={{ '--hue': hue } as CSSProperties}
    />
  );
}
