// A service of NestJS, in CommonJS like a new project.
import { CACHE_MANAGER, CacheModule, type Cache as Manager } from "@nestjs/cache-manager";
import { Controller, Get, Inject, Module, Param } from "@nestjs/common";
import { NestFactory } from "@nestjs/core";
import { trace } from "@opentelemetry/api";
import { Cache, KeyvScatterhoard, Table, Writes } from "scatterhoard";

const options = { urls: process.env.SCATTERHOARD_URL!, timeoutMs: 90_000, metrics: true, spans: true };
const store = new KeyvScatterhoard({ ...options, name: "nest" });
const users = new Cache<string>({ ...options, name: "user", leaseMs: 600_000 });
const writes = new Writes(options);

@Controller()
class Users {
  constructor(@Inject(CACHE_MANAGER) private readonly manager: Manager) {}

  @Get("ready")
  ready() {}

  @Get("users/:id")
  async find(@Param("id") id: string) {
    await writes.add(new Table("users", { id: "text" }).row(id), "views", 1);
    const greeting = await this.manager.wrap(id, () => "Hello", 600_000);
    const name = await users.getOrLoad(id, () => {
      trace.getTracer("service").startSpan("query").end();
      return "Ada";
    });
    return `${greeting} ${name}`;
  }
}

@Module({ imports: [CacheModule.register({ stores: [store] })], controllers: [Users] })
class Service {}

void NestFactory.create(Service).then((service) => service.listen(process.env.PORT!, "127.0.0.1"));
